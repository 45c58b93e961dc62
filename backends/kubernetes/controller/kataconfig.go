package controller

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
)

func kataScope() ownerScope { return ownerScope{Kind: v1alpha1.KataConfigKind} }

// kataClaim is a KataConfig's request to deliver its containerd drop-in to the Nodes that match its selector.
type kataClaim struct {
	claim
	selector labels.Selector
}

// newKataClaim converts a KataConfig into a request to install its containerd drop-in on the
// selected Nodes. Whether the referenced ConfigMap or Secret is usable is taken from kc.Status.
func newKataClaim(kc *v1alpha1.KataConfig) *kataClaim {
	// The source stays unresolved while the status is outdated. It also stays unresolved until kc
	// has its finalizer, which guarantees that the Nodes are cleaned up after a deletion.
	owner := ownerRef{kataScope(), kc.Name}
	c := &kataClaim{
		claim:    claim{owner: owner, ref: kc.Ref()},
		selector: labels.Nothing(),
	}

	if selector, err := metav1.LabelSelectorAsSelector(&kc.Spec.NodeSelector); err == nil {
		c.selector = selector
	}

	if kc.Spec.Rollout != nil {
		c.rollout = fmt.Sprintf("%s/%d", kc.Name, kc.Generation)
	}

	source := meta.FindStatusCondition(kc.Status.Conditions, v1alpha1.SourceReadyCondition)
	isCurrent := source != nil && source.ObservedGeneration == kc.Generation
	if isCurrent && controllerutil.ContainsFinalizer(kc, kataFinalizer) {
		c.source = sourceStatus{reason: source.Reason, message: source.Message, hash: kc.Status.ContentHash}
		c.paused = source.Reason == reasonInvalidReference
	}

	return c
}

// kataClaims is a list of claims, sorted by the age of their KataConfigs, oldest first.
type kataClaims []*kataClaim

// listKataClaims returns the delivery requests (claims) of all KataConfigs that are not being deleted.
func listKataClaims(ctx context.Context, c client.Reader) (kataClaims, error) {
	var list v1alpha1.KataConfigList
	if err := c.List(ctx, &list); err != nil {
		return nil, fmt.Errorf("list KataConfigs: %w", err)
	}

	slices.SortFunc(list.Items, func(a, b v1alpha1.KataConfig) int { return compareAge(&a, &b) })
	var claims kataClaims
	for i := range list.Items {
		if kc := &list.Items[i]; kc.DeletionTimestamp.IsZero() {
			claims = append(claims, newKataClaim(kc))
		}
	}

	return claims, nil
}

// compareAge orders objects by creation time, then by name.
func compareAge(a, b client.Object) int {
	return cmp.Or(
		a.GetCreationTimestamp().Compare(b.GetCreationTimestamp().Time),
		cmp.Compare(a.GetName(), b.GetName()),
	)
}

// oldest returns the delivery request of the oldest KataConfig that selects a Node, or nil.
func (claims kataClaims) oldest(n *nodeInfo) *claim {
	for _, c := range claims {
		if c.selector.Matches(n.labels) {
			return &c.claim
		}
	}

	return nil
}

// kataSummary is the state of a KataConfig across its Nodes.
type kataSummary struct {
	counts  v1alpha1.NodeCounts
	reason  string
	message string
}

// stalled reports whether the KataConfig needs an operator's attention. A missing ConfigMap or Secret does not count,
// because GitOps tools may create it after the KataConfig.
func (s kataSummary) stalled() bool {
	invalid := s.reason == reasonInvalidReference || s.reason == reasonInvalidContent

	return s.counts.Failed > 0 || s.reason == reasonRolloutHalted || s.reason == reasonRolloutStalled || invalid
}

// summarizeDelivery counts the Nodes that a KataConfig selects, grouped by how far the delivery of its drop-in has
// progressed. The most severe state becomes the reason of the summary.
func summarizeDelivery(c *kataClaim, all kataClaims, nodes map[string]*nodeInfo, timedOut func(*nodeInfo) bool) kataSummary {
	var counts v1alpha1.NodeCounts
	examples := map[string]string{} // the first Node for each reason
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		n := nodes[name]
		if !c.selector.Matches(n.labels) {
			continue
		}

		counts.Matched++

		oldest := cmp.Or(all.oldest(n), &c.claim)
		reason, message := deliveryState(n, &c.claim, oldest, timedOut(n))
		switch reason {
		case reasonReady:
			counts.Ready++
		case reasonPending:
			counts.Pending++
		default:
			counts.Failed++
		}

		if examples[reason] == "" {
			examples[reason] = name + ": " + message
		}
	}

	reason, message := c.summaryReason(counts, examples)
	return kataSummary{counts: counts, reason: reason, message: message}
}

// summaryReason returns the most important condition reason among a KataConfig's Nodes, with a message. The examples
// argument maps each reason to the description of one Node in that state.
func (c *kataClaim) summaryReason(counts v1alpha1.NodeCounts, examples map[string]string) (reason, message string) {
	if !c.source.available() {
		return c.source.reason, c.source.message
	}
	if counts.Matched == 0 {
		return reasonNoNodes, "spec.nodeSelector matches no node"
	}

	byImportance := []string{
		reasonNodeDown, reasonConflict, reasonWriteFailed, reasonRestartFailed, reasonNotManagedByK0s, reasonPending,
	}

	for _, reason := range byImportance {
		if example := examples[reason]; example != "" {
			return reason, fmt.Sprintf("%d of %d nodes are ready; %s", counts.Ready, counts.Matched, example)
		}
	}

	return reasonReady, fmt.Sprintf("all %d nodes have the content", counts.Matched)
}

// during returns a KataConfig's summary with the reason and message of its unfinished rollout, such
// as "2 of 5 nodes are updated". It returns s unchanged if there is no such rollout, or if s
// reports a problem that the rollout does not explain, such as a missing ConfigMap.
func (s kataSummary) during(progress *v1alpha1.RolloutProgress) kataSummary {
	concernsNodes := slices.Contains([]string{reasonReady, reasonPending, reasonRestartFailed, reasonNotManagedByK0s}, s.reason)
	if progress == nil || progress.State == v1alpha1.RolloutFinished || !concernsNodes {
		return s
	}

	if isHalted(progress) {
		s.reason = reasonRolloutHalted
		s.message = progress.Message
	} else if s.counts.Failed == 0 {
		s.reason = "Rollout" + string(progress.State)
		s.message = fmt.Sprintf("%d of %d nodes are updated; %s", s.counts.Ready, s.counts.Matched, progress.Message)
	}

	return s
}

// awaitingTeardown returns the names of a KataConfig's Nodes that may still have its containerd drop-in.
func awaitingTeardown(kc *v1alpha1.KataConfig, nodes map[string]*nodeInfo) (names []string) {
	for name, n := range nodes {
		owned := n.ownership().ownerRef == ownerRef{kataScope(), kc.Name}
		delivered := n.ref != "" || n.applied != "" || n.labels[kata.Label] != ""
		if owned && delivered {
			names = append(names, name)
		}
	}

	return names
}

// describeNodes abbreviates a non-empty list of Nodes for a message.
func describeNodes(names []string) string {
	if len(names) == 1 {
		return "node " + names[0]
	}
	return fmt.Sprintf("%d nodes, such as %s", len(names), slices.Min(names))
}
