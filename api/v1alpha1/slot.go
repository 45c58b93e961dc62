package v1alpha1

import "reflect"

// Purpose says why a node gets an update slot: Canary, Join or Repair.
type Purpose string

const (
	// PurposeCanary tests a new revision on the node. If the update fails, the revision is blamed.
	PurposeCanary Purpose = "Canary"
	// PurposeJoin applies verified revisions to a new node. If the update fails, the node is blamed and tries again
	// later.
	PurposeJoin Purpose = "Join"
	// PurposeRepair undoes or corrects a bad revision. The nodes that the bad revision has made unavailable do not
	// count against the budgets, so they cannot block the repair.
	PurposeRepair Purpose = "Repair"
)

// SlotSpec describes an update slot: the controller's permission for one node to apply revisions, or to roll one
// back.
type SlotSpec struct {
	// ID identifies the slot. Each new slot in the cluster has a higher ID than all earlier slots.
	ID int64 `json:"id"`
	// Purpose is why the node gets the slot: Canary (to test a new revision), Join (to apply verified revisions to a
	// new node) or Repair (to undo or correct a bad revision).
	// +optional
	Purpose Purpose `json:"purpose,omitempty"`
	// NodeConfig is the name of the NodeConfig.
	NodeConfig string `json:"nodeConfig"`
	// Revision is the revision to apply or to roll back.
	Revision string `json:"revision"`
	// With lists the revisions of further NodeConfigs that the node applies in the same slot, in order, after the first
	// revision. All revisions of a slot share one reboot and one run of the health checks, and are committed or rolled
	// back together.
	// +optional
	// +listType=atomic
	With []SlotRevision `json:"with,omitempty"`
	// Rollback makes the node return to its previous revision.
	// +optional
	Rollback bool `json:"rollback,omitempty"`
	// Disruption is the disruption that the node may undergo in this slot: None, Drain or Reboot. For Drain and Reboot,
	// the controller has drained the node.
	// +optional
	Disruption Disruption `json:"disruption,omitempty"`
	// Starting is true if the node still had the startup taint when it got the slot, and so ran no workloads. If such a
	// node is lost, no revision is blamed. If its update succeeds, the next wave does not grow because of it.
	// +optional
	Starting bool `json:"starting,omitempty"`
	// Revoked is true if the controller has withdrawn the slot. The agent can then no longer accept it.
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

// Revisions returns all NodeConfig revisions that s permits a node to apply, in order.
func (s SlotSpec) Revisions() []SlotRevision {
	return append([]SlotRevision{{NodeConfig: s.NodeConfig, Revision: s.Revision}}, s.With...)
}

// RevisionOf returns the revision of the named NodeConfig that s permits a node to apply, or "".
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

// Covers reports whether s, a node's permission to update, applies to the named NodeConfig.
func (s SlotSpec) Covers(name string) bool { return s.NodeConfig == name || s.RevisionOf(name) != "" }

// For returns a copy of s, a node's permission to update, that is narrowed to the named NodeConfig.
func (s SlotSpec) For(name string) SlotSpec {
	s.Revision = s.RevisionOf(name)
	s.NodeConfig = name
	s.With = nil

	return s
}

// Equal reports whether two slots are the same in all fields.
func (s SlotSpec) Equal(other SlotSpec) bool { return reflect.DeepEqual(s, other) }
