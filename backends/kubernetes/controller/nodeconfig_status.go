package controller

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/handler"
)

// maxClockSkew is the tolerated difference between a node's clock and the API server's.
const maxClockSkew = 5 * time.Minute

// nodeState holds the fields of a NodeState that are needed to compute a NodeConfig's status.
type nodeState struct {
	owner    types.UID                      // the Node's UID
	results  map[string]v1alpha1.NodeStatus // by NodeConfig name, like the maps below
	rollouts map[string]v1alpha1.NodeRollout
	orphaned map[string]v1alpha1.ObjectList
}

// latestResult returns a node's newest result for nc, from status.nodes or from its NodeState.
// It ignores results left by an earlier Node or NodeConfig with the same name.
func latestResult(
	nc *v1alpha1.NodeConfig,
	name string,
	n *nodeInfo,
	state *nodeState,
) (latest v1alpha1.NodeStatus, ok bool) {
	latest, ok = nc.Status.Nodes[name]
	ok = ok && !predates(latest, nc, n)
	if state == nil || state.owner != n.uid {
		return latest, ok
	}

	s, found := state.results[nc.Name]
	isNewest := !ok || latest.LastRunTime.Before(&s.LastRunTime)
	if found && !predates(s, nc, n) && isNewest {
		return s, true
	}

	return latest, ok
}

// predates reports whether a result was written before the Node or the NodeConfig was created. It allows the clocks to
// differ by up to maxClockSkew.
func predates(s v1alpha1.NodeStatus, nc *v1alpha1.NodeConfig, n *nodeInfo) bool {
	last := s.LastRunTime.Add(maxClockSkew)
	return last.Before(n.created) || last.Before(nc.CreationTimestamp.Time)
}

// staleResults returns the keys of status.nodes whose Node was deleted or recreated.
func staleResults(nc *v1alpha1.NodeConfig, nodes map[string]*nodeInfo) (names []string) {
	for name, s := range nc.Status.Nodes {
		if n := nodes[name]; n == nil || predates(s, nc, n) {
			names = append(names, name)
		}
	}

	return names
}

// summary holds the status fields of a NodeConfig that the controller owns.
type summary struct {
	ObservedGeneration int64                `json:"observedGeneration"`
	Counts             *v1alpha1.NodeCounts `json:"counts"`
	Conditions         []metav1.Condition   `json:"conditions"`
	Types              string               `json:"types"`
}

// handlerTypes returns the text for kubectl's TYPE column, such as "file,sysctl,service,+2". The controller computes it
// because a printer column cannot format a list.
func handlerTypes(spec v1alpha1.NodeConfigSpec) string {
	const shown = 3
	var names []string
	for _, r := range spec.AllResources() {
		if !slices.Contains(names, r.Type) {
			names = append(names, r.Type)
		}
	}

	if more := len(names) - shown; more > 0 {
		names = append(names[:shown], fmt.Sprint("+", more))
	}

	return strings.Join(names, ",")
}

// nodeResult is a selected node with its latest result. NodeStatus is zero if the node has no result for the current
// generation.
type nodeResult struct {
	v1alpha1.NodeStatus
	name string
	node *nodeInfo
	// updating is set while the node has a slot for this NodeConfig.
	updating bool
}

// selectedResults returns the results of the nodes that nc selects, sorted by name. It also includes nodes that are no
// longer selected but have yet to prune nc. If such a node cannot prune now, because it or its agent is down, only its
// name is returned, in unpruned.
func selectedResults(
	nc *v1alpha1.NodeConfig,
	nodes map[string]*nodeInfo,
	states map[string]*nodeState,
) (selected []nodeResult, unpruned []string) {
	selector := rollout.Selector(nc)
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		r := nodeResult{name: name, node: nodes[name]}
		if state := states[name]; state != nil {
			r.updating = state.rollouts[nc.Name].Phase == v1alpha1.PhaseUpdating
		}

		s, ok := latestResult(nc, name, r.node, states[name])
		hasNodeConfig := ok && s.Reason != v1alpha1.ReasonNotSelected

		if hasNodeConfig && s.ObservedGeneration == nc.Generation {
			r.NodeStatus = s
		}

		isHeldBack := nc.Spec.Prune && r.LastResult == v1alpha1.Error // the pruning has failed, or is waiting
		hasYetToPrune := nc.Spec.Prune && hasNodeConfig

		switch {
		case selector.Matches(r.node.labels), isHeldBack:
			selected = append(selected, r)
		case hasYetToPrune && r.node.ready && !r.node.agentDown:
			r.NodeStatus = v1alpha1.NodeStatus{} // the result dates from before the deselection
			selected = append(selected, r)
		case hasYetToPrune:
			unpruned = append(unpruned, name)
		}
	}

	return selected, unpruned
}

// currentDigest works out which version of a NodeConfig's ConfigMaps and Secrets is the current
// one, although the controller may not read them. Each node reports a digest of the inputs that it
// has applied (NodeStatus.TriggerDigest), and currentDigest returns the digest that most Ready
// nodes report. In a tie, the most recently applied digest wins.
func currentDigest(results []nodeResult, now time.Time) (current string) {
	votes := map[string]int{}
	latest := map[string]time.Time{}

	for _, r := range results {
		if r.LastResult != v1alpha1.Success {
			continue
		}

		digest := r.TriggerDigest
		if r.node.ready && !r.node.agentDown && r.Reason != v1alpha1.ReasonOutdated {
			votes[digest]++
		}

		if at := r.LastRunTime.Time; at.After(latest[digest]) && at.Before(now.Add(maxClockSkew)) {
			latest[digest] = at
		}

		if cmp.Or(cmp.Compare(votes[digest], votes[current]), latest[digest].Compare(latest[current])) > 0 {
			current = digest
		}
	}

	return current
}

// exemptNodes returns the NotReady nodes to ignore when deciding whether a NodeConfig is Ready, so
// that a machine that is down for another reason does not block it forever. It returns nil if any
// other node has yet to apply the NodeConfig, or if more nodes are down than the policy's
// maxNotReady allows.
func exemptNodes(nc *v1alpha1.NodeConfig, results []nodeResult, policy *v1alpha1.RolloutPolicy, now time.Time) []string {
	if isStuck(rollout.Progress(policy, nc)) || nc.Spec.Suspend {
		return nil
	}

	var names []string
	var ready, passed, others int

	digest := currentDigest(results, now)

	for _, r := range results {
		switch reason, _ := r.classify(digest); {
		case reason == v1alpha1.ReasonApplied:
			ready++
			continue
		case r.node.ready, reason == v1alpha1.ReasonFailed, r.updating && !r.node.starting:
			return nil
		case rollout.Enabled(nc) && r.node.starting: // the node went down before it got any workloads
		case rollout.Enabled(nc) && r.hasApplied(digest): // the node passed the health checks before it went down
			passed++
		default:
			others++
		}

		names = append(names, r.name)
	}

	// If more updated nodes are down than ready, the NodeConfig may well be the cause.
	if passed > ready {
		others += passed
	}

	if ready == 0 || others > int(policy.Spec.MaxNotReady) {
		return nil
	}

	return names
}

// hasApplied reports whether the node has applied the NodeConfig inputs with the given digest, and
// has no service restart pending. A result from before the node's last reboot counts too.
func (r nodeResult) hasApplied(digest string) bool {
	return r.Reason == v1alpha1.ReasonApplied && r.TriggerDigest == digest && !r.RestartPending
}

// classify returns a node's state for a NodeConfig's status: Applied, Pending, Failed or
// RebootRequired. Unless the state is Applied, it also returns an explanation. digest identifies
// the current ConfigMaps and Secrets; a node that has applied others is Pending.
func (r nodeResult) classify(digest string) (reason v1alpha1.Reason, detail string) {
	switch {
	case r.LastResult == "":
		return reasonPending, "no result yet"
	case r.node.bootID != "" && r.BootID != r.node.bootID:
		return reasonPending, "no result since the node booted"
	case r.Reason == v1alpha1.ReasonRebootRequired:
		return r.Reason, r.Message
	case r.Reason == v1alpha1.ReasonWaiting:
		return reasonPending, r.Message
	case r.LastResult != v1alpha1.Success:
		return v1alpha1.ReasonFailed, r.Message
	case r.Reason == v1alpha1.ReasonOutdated || r.TriggerDigest != digest:
		return reasonPending, "referenced data has changed"
	case r.RestartPending:
		return reasonPending, "a restart is pending"
	case !r.node.ready:
		return reasonPending, "the Node is not Ready"
	case r.node.agentDown:
		return reasonPending, agentDownMessage
	}

	return v1alpha1.ReasonApplied, ""
}

// summarize computes the counts and conditions of a NodeConfig. The caller must pass all Nodes of the cluster.
func summarize(
	nc *v1alpha1.NodeConfig,
	nodes map[string]*nodeInfo,
	states map[string]*nodeState,
	policy *v1alpha1.RolloutPolicy,
	now time.Time,
) summary {
	progress := rollout.Progress(policy, nc)
	results, unpruned := selectedResults(nc, nodes, states)
	counts, examples := countResults(results, nc.Spec.Suspend, now)

	ready := readyCondition(nc, counts, examples, progress)
	ready.LastTransitionTime = metav1.Time{Time: now}

	if excused := exemptNodes(nc, results, policy, now); len(excused) > 0 {
		ready.Status = metav1.ConditionTrue
		ready.Reason = string(v1alpha1.ReasonApplied)
		ready.Message = fmt.Sprintf("%d of %d nodes have applied generation %d; not waiting for NotReady nodes: %s",
			counts.Ready, counts.Matched, nc.Generation, handler.Listed(excused))
	}

	if len(unpruned) > 0 {
		ready.Message += "; not yet pruned on deselected nodes that are down or have no agent: " + handler.Listed(unpruned)
	}

	s := summary{
		ObservedGeneration: max(nc.Generation, nc.Status.ObservedGeneration),
		Counts:             counts,
		Conditions:         slices.Clone(nc.Status.Conditions),
		Types:              handlerTypes(nc.Spec),
	}

	setReadiness(&s.Conditions, ready, isStuck(progress) || counts.Failed > 0)
	setOrphaned(&s.Conditions, nc, describeOrphaned(nc.Name, nodes, states), now)

	if nc.Spec.Suspend {
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ReconcilingCondition)
	}

	return s
}

func isHalted(progress *v1alpha1.RolloutProgress) bool {
	return progress.Is(v1alpha1.RolloutHalted)
}

// isStuck reports whether a rollout is stalled or halted, and so needs an operator.
func isStuck(progress *v1alpha1.RolloutProgress) bool {
	return progress.Is(v1alpha1.RolloutStalled) || isHalted(progress)
}

// countResults counts the nodes by state. For each reason, it also describes one node as an example.
func countResults(
	results []nodeResult,
	suspended bool,
	now time.Time,
) (*v1alpha1.NodeCounts, map[v1alpha1.Reason]string) {
	digest := currentDigest(results, now)
	counts := new(v1alpha1.NodeCounts)
	examples := map[v1alpha1.Reason]string{}

	for _, r := range results {
		reason, detail := r.classify(digest)
		if examples[reason] == "" {
			examples[reason] = r.name + ": " + detail
		}

		counts.Matched++

		switch {
		case reason == v1alpha1.ReasonFailed:
			counts.Failed++
		case reason == v1alpha1.ReasonApplied && !suspended:
			counts.Ready++
		case reason == v1alpha1.ReasonRebootRequired:
			counts.RebootRequired++
			counts.Pending++
		default:
			counts.Pending++
		}
	}

	return counts, examples
}

// readyCondition returns the Ready condition of a NodeConfig. If several things keep the NodeConfig from being ready,
// the condition names the most important one.
func readyCondition(
	nc *v1alpha1.NodeConfig,
	counts *v1alpha1.NodeCounts,
	examples map[v1alpha1.Reason]string,
	progress *v1alpha1.RolloutProgress,
) metav1.Condition {
	ready := metav1.Condition{Status: metav1.ConditionFalse, ObservedGeneration: nc.Generation}

	blockedBy := func(reason v1alpha1.Reason, n int32, state string) {
		ready.Reason = string(reason)
		ready.Message = fmt.Sprintf("%d of %d nodes %s, such as %s", n, counts.Matched, state, examples[reason])
	}

	switch {
	case counts.Matched == 0:
		ready.Status = metav1.ConditionTrue
		ready.Reason = reasonNoNodes
		ready.Message = "spec.nodeSelector matches no node"
	case isHalted(progress):
		ready.Reason = reasonRolloutHalted
		ready.Message = progress.Message
	case counts.Failed > 0 && nc.Spec.Mode == v1alpha1.ModeAudit:
		blockedBy(v1alpha1.ReasonFailed, counts.Failed, "failed the audit")
	case counts.Failed > 0:
		blockedBy(v1alpha1.ReasonFailed, counts.Failed, "failed")
	case nc.Spec.Suspend:
		ready.Reason = string(v1alpha1.ReasonSuspended)
		ready.Message = "spec.suspend is true"
	case progress != nil && progress.State != v1alpha1.RolloutFinished:
		ready.Reason = "Rollout" + string(progress.State)
		ready.Message = fmt.Sprintf("%d of %d nodes are updated; %s", counts.Ready, counts.Matched, progress.Message)
	case counts.Pending > counts.RebootRequired:
		blockedBy(reasonPending, counts.Pending, "are pending")
	case counts.RebootRequired > 0:
		blockedBy(v1alpha1.ReasonRebootRequired, counts.RebootRequired, "need a reboot")
	default:
		ready.Status = metav1.ConditionTrue
		ready.Reason = string(v1alpha1.ReasonApplied)
		ready.Message = fmt.Sprintf("all %d nodes have applied generation %d", counts.Matched, nc.Generation)
	}

	return ready
}
