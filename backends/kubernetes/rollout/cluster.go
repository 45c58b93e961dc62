// Package rollout decides when each node may apply a new revision of a NodeConfig.
//
// Decide is a pure function of a Cluster. Any part of its input may be stale, and two
// controllers may act at once. It is safe as long as the caller stores Decision.Status
// first, and makes every write conditional on the resourceVersion that it read. See
// docs/concepts/rollouts.md.
package rollout

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

// Cluster is a snapshot of the RolloutPolicy, the NodeConfigs and the nodes. It is the input of Decide, which does
// not modify it.
type Cluster struct {
	Policy  *v1alpha1.RolloutPolicy
	Configs []v1alpha1.NodeConfig
	Nodes   []*Node
	// Drains holds the result of the latest eviction attempt for a slot, by its ID: nil if
	// the node is empty, and otherwise what it is waiting for.
	Drains map[int64]error
	// DeletedSlots holds the slots of deleted NodeStates by ID, and whether the agent had
	// accepted them. It may be incomplete.
	DeletedSlots map[int64]bool
	// Deletions says for those of Vanished that are known to be gone whether they were deleted on purpose,
	// and not together with their CRD.
	Deletions map[types.UID]bool
	// ControllerNode is the name of the node on which the caller runs, if any.
	ControllerNode string
	Now            time.Time
}

// Node holds the fields of a Kubernetes Node that matter to rollouts, together with its NodeState.
type Node struct {
	Name    string
	UID     types.UID
	Labels  labels.Set
	Created time.Time

	Ready       bool
	Cordoned    bool
	CordonedFor int64 // see v1alpha1.CordonAnnotation; 0 if absent
	Starting    bool  // has v1alpha1.StartupTaint
	Protected   bool  // has v1alpha1.ProtectionAnnotation
	Leaving     bool  // is about to be deleted
	// Pressure is the first of the kubelet's pressure conditions that is true, if any.
	Pressure corev1.NodeConditionType
	// AgentDown is set if the node is known to have no living agent. NewNode leaves it false.
	AgentDown bool
	// Components says for each static pod of the control plane, such as "etcd", whether it is Ready. NewNode leaves it nil.
	Components map[string]bool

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
		Created:  node.CreationTimestamp.Time,
		Cordoned: node.Spec.Unschedulable,
		Starting: slices.ContainsFunc(node.Spec.Taints, IsStartupTaint),
		Leaving:  node.DeletionTimestamp != nil || slices.ContainsFunc(node.Spec.Taints, isRemovalTaint),
		State:    &v1alpha1.NodeState{},
	}

	_, n.Protected = node.Annotations[v1alpha1.ProtectionAnnotation]

	// Any other value is not ours.
	n.CordonedFor, _ = strconv.ParseInt(node.Annotations[v1alpha1.CordonAnnotation], 10, 64)

	for _, c := range node.Status.Conditions {
		if c.Status != corev1.ConditionTrue {
			continue
		}

		switch c.Type {
		case corev1.NodeReady:
			n.Ready = true
		case corev1.NodeDiskPressure, corev1.NodeMemoryPressure, corev1.NodePIDPressure:
			n.Pressure = cmp.Or(n.Pressure, c.Type)
		}
	}

	return n
}

// isRemovalTaint reports whether the Cluster Autoscaler or Karpenter has begun to remove a node.
func isRemovalTaint(t corev1.Taint) bool {
	return t.Key == "ToBeDeletedByClusterAutoscaler" || t.Key == "karpenter.sh/disrupted"
}

// problem returns why the node cannot start pods, or "".
func (n *Node) problem() string {
	switch {
	case !n.Ready:
		return "NotReady"
	case n.Pressure != "":
		return "under " + string(n.Pressure)
	case n.failsChecks():
		return "failing its health checks"
	}

	return ""
}

func (n *Node) healthy() bool { return n.problem() == "" }

// failsChecks reports whether the node says that a rollback has not restored its health.
func (n *Node) failsChecks() bool {
	for name, report := range n.State.Status.Rollouts {
		if report.Unhealthy && n.State.AcceptedSlot(name).ID != 0 {
			return true
		}
	}

	return false
}

// IsUpdating reports whether a node says that it is updating, and was allowed to.
func IsUpdating(state *v1alpha1.NodeState) bool {
	for name, report := range state.Status.Rollouts {
		if report.Phase == v1alpha1.PhaseUpdating && state.AcceptedSlot(name).ID != 0 {
			return true
		}
	}

	return false
}

// RunsChecks reports whether a node may ask the controller for help with its health checks: during an update, and
// until it has recovered from a rollback.
func RunsChecks(state *v1alpha1.NodeState) bool {
	return IsUpdating(state) || (&Node{State: state}).failsChecks()
}

// WithSlot returns the spec of a NodeState that delivers g. It keeps the slot that g replaces if
// that was accepted, and forgets the slots of deleted NodeConfigs.
func WithSlot(state *v1alpha1.NodeState, s v1alpha1.SlotSpec) v1alpha1.NodeStateSpec {
	spec := state.Spec
	spec.Slot = &s
	spec.Accepted = nil

	for name := range state.Status.Rollouts {
		accepted := state.AcceptedSlot(name)
		if accepted.ID == 0 {
			continue
		}

		if spec.Accepted == nil {
			spec.Accepted = map[string]v1alpha1.SlotSpec{}
		}

		spec.Accepted[name] = accepted
	}

	return spec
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

// CanUndo reports whether the node has the undo log of its current revision of nc. The slot may have been for
// the same content before a retry, or under an earlier name.
func (n *Node) CanUndo(nc *v1alpha1.NodeConfig) bool {
	id := n.Report(nc).SlotID
	latest := n.State.Spec.Slot
	mayBeInherited := latest != nil && id <= latest.ID

	return id != 0 && (n.State.AcceptedSlot(nc.Name).ID != 0 || mayBeInherited)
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

// Progress returns the newest rollout of nc's current generation, or nil. The result points into policy.
func Progress(policy *v1alpha1.RolloutPolicy, nc *v1alpha1.NodeConfig) *v1alpha1.RolloutProgress {
	for i, p := range slices.Backward(policy.Status.Rollouts) {
		if p.UID == nc.UID && p.ObservedGeneration == nc.Generation && Enabled(nc) {
			return &policy.Status.Rollouts[i]
		}
	}

	return nil
}

// Exempt reports whether an undo lets a new node start without the latest revision of nc.
func Exempt(policy *v1alpha1.RolloutPolicy, nc *v1alpha1.NodeConfig, n *Node) bool {
	progress := Progress(policy, nc)
	if progress == nil || progress.Undo == nil {
		return false
	}

	report := n.Report(nc)
	intact := report.Phase == v1alpha1.PhaseWaiting || report.Phase == v1alpha1.PhaseRolledBack

	switch {
	case !intact, report.ObservedGeneration != nc.Generation, !n.healthy(), n.AgentDown:
		return false
	case report.CurrentRevision == "":
		return progress.Undo.ReleaseNewNodes
	default:
		return report.CurrentRevision == progress.Undo.Revision
	}
}
