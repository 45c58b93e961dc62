package v1alpha1

import "reflect"

// Purpose says why a node gets an update slot: Canary, Join or Repair.
type Purpose string

const (
	// PurposeCanary tests a revision. A failure counts against it.
	PurposeCanary Purpose = "Canary"
	// PurposeJoin gives verified revisions to a new node. A failure is the node's own, and is retried.
	PurposeJoin Purpose = "Join"
	// PurposeRepair undoes or corrects a revision. The damage does not count against the budgets.
	PurposeRepair Purpose = "Repair"
)

// SlotSpec describes an update slot: the controller's permission for one node to apply revisions, or to roll one
// back.
type SlotSpec struct {
	// ID increases with every slot in the cluster.
	ID int64 `json:"id"`
	// Purpose is Canary, Join or Repair.
	// +optional
	Purpose Purpose `json:"purpose,omitempty"`
	// NodeConfig is the name of the NodeConfig.
	NodeConfig string `json:"nodeConfig"`
	// Revision is the revision to apply or to roll back.
	Revision string `json:"revision"`
	// With lists the revisions that follow it. All share one reboot, one run of the checks and one outcome.
	// +optional
	// +listType=atomic
	With []SlotRevision `json:"with,omitempty"`
	// Rollback makes the node return to its previous revision.
	// +optional
	Rollback bool `json:"rollback,omitempty"`
	// Disruption is what the controller has prepared the node for.
	// +optional
	Disruption Disruption `json:"disruption,omitempty"`
	// Starting is true if the node had its startup taint. Its loss then counts against no revision, and its
	// success widens no wave.
	// +optional
	Starting bool `json:"starting,omitempty"`
	// Revoked slots can no longer be accepted.
	// +optional
	Revoked bool `json:"revoked,omitempty"`
}

// SlotRevision names a NodeConfig and the revision of it that a node may apply in an update slot.
type SlotRevision struct {
	// NodeConfig is the name of the NodeConfig.
	NodeConfig string `json:"nodeConfig"`
	// Revision is the revision to apply.
	Revision string `json:"revision"`
}

// Revisions returns all revisions of the slot, in order.
func (s SlotSpec) Revisions() []SlotRevision {
	return append([]SlotRevision{{NodeConfig: s.NodeConfig, Revision: s.Revision}}, s.With...)
}

// RevisionOf returns the revision of the named NodeConfig that the slot covers, or "".
func (s SlotSpec) RevisionOf(name string) string {
	if s.NodeConfig == name {
		return s.Revision
	}

	for _, other := range s.With {
		if other.NodeConfig == name {
			return other.Revision
		}
	}

	return ""
}

// Covers reports whether the slot concerns a NodeConfig.
func (s SlotSpec) Covers(name string) bool { return s.NodeConfig == name || s.RevisionOf(name) != "" }

// For returns the part of the slot that concerns one NodeConfig.
func (s SlotSpec) For(name string) SlotSpec {
	s.Revision = s.RevisionOf(name)
	s.NodeConfig = name
	s.With = nil

	return s
}

// Equal reports whether two slots are the same in all fields.
func (s SlotSpec) Equal(other SlotSpec) bool { return reflect.DeepEqual(s, other) }
