package controller

import (
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

// maxClockSkew is the tolerated difference between a node's clock and the API server's.
const maxClockSkew = 5 * time.Minute

// nodeState holds the fields of a NodeState that the summary needs.
type nodeState struct {
	owner   types.UID                      // the Node's UID
	results map[string]v1alpha1.NodeStatus // by NodeConfig name
}

// latestResult returns a node's newest result for nc, from status.nodes or from its NodeState.
// It ignores results left by an earlier Node or NodeConfig with the same name.
func latestResult(nc *v1alpha1.NodeConfig, name string, n *nodeInfo, state *nodeState) (latest v1alpha1.NodeStatus, ok bool) {
	latest, ok = nc.Status.Nodes[name]
	ok = ok && !predates(latest, nc, n)
	if state == nil || state.owner != n.uid {
		return latest, ok
	}
	if s, found := state.results[nc.Name]; found && !predates(s, nc, n) && (!ok || latest.LastRunTime.Before(&s.LastRunTime)) {
		return s, true
	}
	return latest, ok
}

// predates reports whether a result is older than the Node or the NodeConfig.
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

// summarize computes the counts and conditions of a NodeConfig. nodes must hold all Nodes.
func summarize(nc *v1alpha1.NodeConfig, nodes map[string]*nodeInfo, states map[string]*nodeState, now time.Time) summary {
	s := summary{Counts: new(v1alpha1.NodeCounts), Conditions: slices.Clone(nc.Status.Conditions)}
	selects := labels.Everything() // an invalid selector is reported by every node
	if selector, err := metav1.LabelSelectorAsSelector(nc.Spec.NodeSelector); err == nil && nc.Spec.NodeSelector != nil {
		selects = selector
	}
	var failed, waiting string // the first by name
	var failure string
	for name, n := range nodes {
		if !selects.Matches(n.labels) {
			continue
		}
		s.Counts.Matched++
		result, ok := latestResult(nc, name, n, states[name])
		switch {
		case !ok || result.ObservedGeneration != nc.Generation:
		case result.LastResult != v1alpha1.Success:
			s.Counts.Failed++
			if failed == "" || name < failed {
				failed, failure = name, name+": "+result.Message
			}
			continue
		case !nc.Spec.Suspend && !result.RestartPending && result.Reason != v1alpha1.ReasonNotSelected:
			s.Counts.Ready++
			continue
		}
		s.Counts.Pending++
		if waiting == "" || name < waiting {
			waiting = name
		}
	}
	ready, progressing := s.conditions(nc, failure, waiting)
	for _, c := range []metav1.Condition{ready, progressing} {
		c.ObservedGeneration, c.LastTransitionTime = nc.Generation, metav1.Time{Time: now}
		meta.SetStatusCondition(&s.Conditions, c)
	}
	return s
}

// summary holds the status fields of a NodeConfig that the controller owns.
type summary struct {
	Counts     *v1alpha1.NodeCounts `json:"counts"`
	Conditions []metav1.Condition   `json:"conditions"`
}

// conditions returns the conditions for the counts. failure and waiting name the first node
// that failed, and the first one that is pending.
func (s *summary) conditions(nc *v1alpha1.NodeConfig, failure, waiting string) (ready, progressing metav1.Condition) {
	ready = metav1.Condition{Type: v1alpha1.ReadyCondition, Status: metav1.ConditionFalse}
	progressing = metav1.Condition{Type: v1alpha1.ProgressingCondition, Status: metav1.ConditionFalse}
	pending := fmt.Sprintf("%d of %d nodes have not applied generation %d, such as %s", s.Counts.Pending, s.Counts.Matched, nc.Generation, waiting)
	switch {
	case s.Counts.Matched == 0:
		ready.Status, ready.Reason, ready.Message = metav1.ConditionTrue, reasonNoNodes, "spec.nodeSelector matches no node"
	case s.Counts.Failed > 0:
		ready.Reason, ready.Message = "Failed", fmt.Sprintf("%d of %d nodes failed, such as %s", s.Counts.Failed, s.Counts.Matched, failure)
	case nc.Spec.Suspend:
		ready.Reason, ready.Message = "Suspended", "spec.suspend is true"
	case s.Counts.Pending > 0:
		ready.Reason, ready.Message = reasonPending, pending
	default:
		ready.Status, ready.Reason, ready.Message = metav1.ConditionTrue, "Applied", fmt.Sprintf("all %d nodes have applied generation %d", s.Counts.Matched, nc.Generation)
	}
	switch {
	case nc.Spec.Suspend:
		progressing.Reason = "Suspended"
	case s.Counts.Pending > 0:
		progressing.Status, progressing.Reason, progressing.Message = metav1.ConditionTrue, reasonPending, pending
	default:
		progressing.Reason = "Complete"
	}
	return ready, progressing
}
