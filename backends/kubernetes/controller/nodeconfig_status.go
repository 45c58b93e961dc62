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

// skew is the accepted difference between the clocks of nodes and API server.
const skew = 5 * time.Minute

// A nodeState is what the counts need of a NodeState.
type nodeState struct {
	version string
	owner   types.UID                      // of its Node
	results map[string]v1alpha1.NodeStatus // by the names of NodeConfigs
}

// result returns the newer of the two results that a node may have reported about nc, in
// status.nodes or in its NodeState. ok is false if there is none, or only one of an earlier
// Node or NodeConfig of the same name.
func result(nc *v1alpha1.NodeConfig, name string, n *node, of *nodeState) (newest v1alpha1.NodeStatus, ok bool) {
	newest, ok = nc.Status.Nodes[name]
	ok = ok && !outlived(newest, nc, n)
	if of == nil || of.owner != n.uid {
		return newest, ok
	}
	if s, there := of.results[nc.Name]; there && !outlived(s, nc, n) && (!ok || newest.LastRunTime.Before(&s.LastRunTime)) {
		return s, true
	}
	return newest, ok
}

// outlived reports whether a result is older than the Node or the NodeConfig.
func outlived(s v1alpha1.NodeStatus, nc *v1alpha1.NodeConfig, n *node) bool {
	last := s.LastRunTime.Add(skew)
	return last.Before(n.created) || last.Before(nc.CreationTimestamp.Time)
}

// gone returns the names in status.nodes whose Nodes do not exist any more.
func gone(nc *v1alpha1.NodeConfig, nodes map[string]*node) (names []string) {
	for name, s := range nc.Status.Nodes {
		if n := nodes[name]; n == nil || outlived(s, nc, n) {
			names = append(names, name)
		}
	}
	return names
}

// summarize returns the status of a NodeConfig with new counts and conditions. It must know
// all Nodes.
func summarize(nc *v1alpha1.NodeConfig, nodes map[string]*node, states map[string]*nodeState, now time.Time) summary {
	s := summary{Counts: new(v1alpha1.NodeCounts), Conditions: slices.Clone(nc.Status.Conditions)}
	selects := labels.Everything() // also if it is invalid: then every node reports the error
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
		result, ok := result(nc, name, n, states[name])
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

// A summary is the controller's part of the status of a NodeConfig.
type summary struct {
	Counts     *v1alpha1.NodeCounts `json:"counts"`
	Conditions []metav1.Condition   `json:"conditions"`
	Gone       []string             `json:"gone,omitempty"` // results to remove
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
