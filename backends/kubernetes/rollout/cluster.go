// Package rollout decides when each node may apply a new revision of a NodeConfig.
//
// Decide is a pure function of a Cluster. Any part of its input may be stale, and two
// controllers may act at once. It is safe as long as the caller stores Decision.Status
// first, and makes every write conditional on the resourceVersion that it read. See
// docs/concepts/rollouts.md.
package rollout

import (
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

// Cluster is the input of Decide, which does not modify it.
type Cluster struct {
	Policy  *v1alpha1.RolloutPolicy
	Configs []v1alpha1.NodeConfig
	Nodes   []*Node
	// Drains holds the result of the latest eviction attempt for a slot, by grant ID: nil if
	// the node is empty, and otherwise what it is waiting for.
	Drains map[int64]error
	// DeletedGrants holds the grants of deleted NodeStates by ID, and whether the agent had
	// accepted them. It may be incomplete.
	DeletedGrants map[int64]bool
	Now           time.Time
}

// Node combines a Node with its NodeState.
type Node struct {
	Name   string
	UID    types.UID
	Labels labels.Set

	Ready       bool
	Cordoned    bool
	CordonedFor int64 // see v1alpha1.CordonAnnotation; 0 if absent
	Starting    bool  // has v1alpha1.StartupTaint

	// State is empty, with no name, until the agent has created it.
	State *v1alpha1.NodeState
}

// Join pairs Nodes with their NodeStates, in the order of nodes. It ignores a NodeState
// that belongs to an earlier Node with the same name.
func Join(nodes []corev1.Node, states []v1alpha1.NodeState) []*Node {
	byName := make(map[string]*v1alpha1.NodeState, len(states))
	for i := range states {
		byName[states[i].Name] = &states[i]
	}

	joined := make([]*Node, len(nodes))
	for i := range nodes {
		joined[i] = NewNode(&nodes[i])
		owned := func(o metav1.OwnerReference) bool { return o.UID == nodes[i].UID }
		if s := byName[nodes[i].Name]; s != nil && slices.ContainsFunc(s.OwnerReferences, owned) {
			joined[i].State = s
		}
	}

	return joined
}

// NewNode returns a Node with an empty State.
func NewNode(node *corev1.Node) *Node {
	n := &Node{
		Name:     node.Name,
		UID:      node.UID,
		Labels:   node.Labels,
		Cordoned: node.Spec.Unschedulable,
		Starting: slices.ContainsFunc(node.Spec.Taints, IsStartupTaint),
		State:    &v1alpha1.NodeState{},
	}

	// Any other value is not ours.
	n.CordonedFor, _ = strconv.ParseInt(node.Annotations[v1alpha1.CordonAnnotation], 10, 64)

	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady {
			n.Ready = c.Status == corev1.ConditionTrue
		}
	}

	return n
}

// IsStartupTaint reports whether t is v1alpha1.StartupTaint.
func IsStartupTaint(t corev1.Taint) bool { return t.Key == v1alpha1.StartupTaint }

// Report returns the agent's report on nc, which may be for an earlier generation. It is
// zero if there is none.
func (n *Node) Report(nc *v1alpha1.NodeConfig) v1alpha1.NodeRollout {
	if r := n.State.Status.Rollouts[nc.Name]; r.UID == nc.UID {
		return r
	}
	return v1alpha1.NodeRollout{}
}

// Enabled reports whether changes to nc go through a rollout.
func Enabled(nc *v1alpha1.NodeConfig) bool {
	return nc.Spec.Rollout != nil && nc.Spec.Mode != v1alpha1.ModeAudit
}

// Selector returns the selector for nc's nodes. An invalid one matches all nodes, because
// all of them report the error.
func Selector(nc *v1alpha1.NodeConfig) labels.Selector {
	s, err := metav1.LabelSelectorAsSelector(nc.Spec.NodeSelector)
	if err == nil && nc.Spec.NodeSelector != nil {
		return s
	}

	return labels.Everything()
}

// Progress returns the newest rollout of nc's current generation, or nil.
func Progress(policy *v1alpha1.RolloutPolicy, nc *v1alpha1.NodeConfig) *v1alpha1.RolloutProgress {
	for _, p := range slices.Backward(policy.Status.Rollouts) {
		if p.UID == nc.UID && p.ObservedGeneration == nc.Generation && Enabled(nc) {
			return &p
		}
	}

	return nil
}
