package v1alpha1

import (
	"cmp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// NodeState is the object through which one node's agent and the controller communicate during rollouts. In large
// clusters it also holds the node's results, instead of status.nodes of each NodeConfig. It is named after its Node
// and garbage-collected with it.
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:scope=Cluster,shortName=nst,categories=keel
// +kubebuilder:metadata:annotations="helm.sh/resource-policy=keep"
type NodeState struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Spec is written by the controller.
	// +optional
	Spec NodeStateSpec `json:"spec,omitzero"`
	// Status is written by the agent.
	// +optional
	Status NodeStateStatus `json:"status,omitempty"`
}

// NodeStateSpec holds what the controller allows a node to do.
type NodeStateSpec struct {
	// Slot is the latest update slot that the controller has assigned to the node. It stays after it was used or
	// revoked, so that an outdated controller cannot deliver it again.
	// +optional
	Slot *SlotSpec `json:"slot,omitempty"`
	// Accepted keeps, for each NodeConfig, the last slot that the agent accepted before Slot
	// replaced it. A report affects other nodes only if it belongs to one of these slots.
	// +optional
	// +kubebuilder:validation:MaxProperties=1000
	Accepted map[string]SlotSpec `json:"accepted,omitempty"`
	// ConfirmedReboot is the last rebootRequest for which the controller found the node empty.
	// +optional
	ConfirmedReboot int64 `json:"confirmedReboot,omitempty"`
	// Observation answers status.observationRequest.
	// +optional
	Observation *Observation `json:"observation,omitempty"`
	// CheckPod answers status.checkPodRequest.
	// +optional
	CheckPod *CheckPodResult `json:"checkPod,omitempty"`
	// ConnectionRequest asks the agent to connect to a control-plane node during the update of one.
	// +optional
	ConnectionRequest *ConnectionRequest `json:"connectionRequest,omitempty"`
}

// NodeStateStatus holds the results of one agent.
type NodeStateStatus struct {
	// Configs maps NodeConfig names to results. The agent removes the entries of deleted
	// NodeConfigs.
	// +optional
	// +kubebuilder:validation:MaxProperties=1000
	Configs map[string]NodeStatus `json:"configs,omitempty"`
	// Rollouts has an entry for each NodeConfig with spec.rollout, by name, and one for a
	// KataConfig, as kataconfig:NAME.
	// +optional
	// +kubebuilder:validation:MaxProperties=1000
	Rollouts map[string]NodeRollout `json:"rollouts,omitempty"`
	// AcceptedSlotID is the latest slot that the agent has acted on.
	// +optional
	AcceptedSlotID int64 `json:"acceptedSlotID,omitempty"`
	// ObservationRequest asks the controller to look at the node during an update.
	// +optional
	ObservationRequest ObservationRequest `json:"observationRequest,omitzero"`
	// CheckPodRequest asks the controller to start a Pod on the node during an update.
	// +optional
	CheckPodRequest CheckPodRequest `json:"checkPodRequest,omitzero"`
	// ConnectionResult answers spec.connectionRequest.
	// +optional
	ConnectionResult ConnectionResult `json:"connectionResult,omitzero"`
	// Orphaned says, by the name of a NodeConfig, what is still on the node although that no longer
	// declares it, or no longer exists.
	// +optional
	// +kubebuilder:validation:MaxProperties=1000
	Orphaned map[string]ObjectList `json:"orphaned,omitempty"`
}

// ObjectList is a human-readable list of objects on a host, such as "user ops, /etc/motd".
// +kubebuilder:validation:MaxLength=256
type ObjectList string

// Phase is the state of a rollout on one node.
// +kubebuilder:validation:MaxLength=32
type Phase string

const (
	// PhaseWaiting means that the node needs a slot.
	PhaseWaiting Phase = "Waiting"
	// PhaseUpdating means that the node is applying, verifying or undoing a revision.
	PhaseUpdating Phase = "Updating"
	// PhaseUpdated means that the node has committed the revision.
	PhaseUpdated Phase = "Updated"
	// PhaseRolledBack means that the revision failed, and the previous state is restored.
	PhaseRolledBack Phase = "RolledBack"
	// PhaseFailed means that the update could not start, or could not be undone completely.
	PhaseFailed Phase = "Failed"
	// PhaseIdle means that the NodeConfig is invalid on this node, or does not select it.
	PhaseIdle Phase = "Idle"
)

const (
	// MaxPlanSteps limits NodeRollout.Plan.
	MaxPlanSteps = 32
	// MaxHistory limits NodeRollout.History.
	MaxHistory = 5
)

// NodeRollout is an agent's report on the rollout of one NodeConfig.
type NodeRollout struct {
	// UID of the NodeConfig.
	// +kubebuilder:validation:Type=string
	// +kubebuilder:validation:MaxLength=64
	UID types.UID `json:"uid"`
	// ObservedGeneration is the generation that UpdateRevision was computed from.
	ObservedGeneration int64 `json:"observedGeneration"`
	// Phase is Waiting, Updating, Updated, RolledBack, Failed or Idle.
	Phase Phase `json:"phase"`
	// CurrentRevision is the committed revision that the node enforces, if any.
	// +kubebuilder:validation:MaxLength=64
	CurrentRevision string `json:"currentRevision"`
	// UpdateRevision is the revision that Phase refers to.
	// +kubebuilder:validation:MaxLength=64
	UpdateRevision string `json:"updateRevision"`
	// SlotID is the slot under which CurrentRevision changed the host. It is 0 if the
	// host already matched.
	SlotID int64 `json:"slotID"`
	// FailedBefore is true if the node's latest update failed.
	FailedBefore bool `json:"failedBefore"`
	// Message is the cause of a failure, or a warning.
	// +kubebuilder:validation:MaxLength=512
	Message string `json:"message"`
	// Plan lists what a waiting node would change.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	// +kubebuilder:validation:items:MaxLength=256
	Plan []string `json:"plan"`

	// FirstRevision is set if the node saw the same rendered content under this earlier
	// revision, as it does when a Secret gets a new annotation.
	// +optional
	// +kubebuilder:validation:MaxLength=64
	FirstRevision string `json:"firstRevision"`
	// PreviousRevision is what an undo of CurrentRevision returns to. It is empty if the node had
	// committed none, or cannot undo.
	// +optional
	// +kubebuilder:validation:MaxLength=64
	PreviousRevision string `json:"previousRevision"`
	// Unverified is true if the node was unhealthy before it committed CurrentRevision, or could run no check Pod. Its
	// update then says nothing about the revision.
	// +optional
	Unverified bool `json:"unverified"`
	// Error is what has gone wrong with CurrentRevision since the node committed it.
	// +optional
	// +kubebuilder:validation:MaxLength=512
	Error string `json:"error"`
	// JoinError is why the node's last attempt to join with UpdateRevision failed. It waits for another.
	// +optional
	// +kubebuilder:validation:MaxLength=512
	JoinError string `json:"joinError"`
	// Unhealthy is true while health checks still fail after a rollback.
	// +optional
	Unhealthy bool `json:"unhealthy"`
	// Leaving is true if UpdateRevision prunes the NodeConfig, which is deleted or no longer selects the node.
	// +optional
	Leaving bool `json:"leaving"`
	// RebootRequest is not 0 while the agent waits for the same value in spec.confirmedReboot.
	// +optional
	RebootRequest int64 `json:"rebootRequest"`
	// Irreversible names the changes of CurrentRevision that an undo leaves in place.
	// +optional
	// +kubebuilder:validation:MaxLength=512
	Irreversible string `json:"irreversible"`
	// History lists the latest revisions that the node has committed or tried, oldest first.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=5
	History []RevisionRecord `json:"history"`
}

// Concerns reports whether the node's update has the content of the given revision, even if that content has since
// got another revision ID.
func (r NodeRollout) Concerns(revision string) bool {
	return r.UpdateRevision == revision || r.FirstRevision == revision
}

// OriginalRevision returns the ID under which the node first saw the content of UpdateRevision.
func (r NodeRollout) OriginalRevision() string { return cmp.Or(r.FirstRevision, r.UpdateRevision) }

// RevisionRecord is an entry in a node's rollout history: a revision and its outcome, such as RolledBack.
type RevisionRecord struct {
	// Revision is its ID.
	// +kubebuilder:validation:MaxLength=64
	Revision string `json:"revision"`
	// Generation is the object's metadata.generation at the time.
	Generation int64 `json:"generation"`
	// Phase is Updated, RolledBack or Failed.
	Phase Phase `json:"phase"`
	// Time is when the node first reached an outcome for it.
	Time metav1.Time `json:"time"`
}

// OpenSlot returns the slot if the agent can still accept it.
func (s *NodeState) OpenSlot() (SlotSpec, bool) {
	g := s.Spec.Slot
	if g != nil && !g.Revoked && g.ID > s.Status.AcceptedSlotID {
		return *g, true
	}

	return SlotSpec{}, false
}

// AcceptedSlot returns the last slot for a NodeConfig that the agent has accepted. The agent
// cannot forge it. Its ID is 0 if there is none.
func (s *NodeState) AcceptedSlot(name string) SlotSpec {
	g := s.Spec.Slot
	accepted := g != nil && !g.Revoked && g.ID <= s.Status.AcceptedSlotID

	if accepted && g.Covers(name) {
		return g.For(name)
	}

	return s.Spec.Accepted[name]
}

// Updating reports whether the node is in the middle of an update.
func (s *NodeState) Updating() bool {
	for _, r := range s.Status.Rollouts {
		if r.Phase == PhaseUpdating {
			return true
		}
	}

	return false
}

// NodeStateList is a list of NodeStates.
// +kubebuilder:object:root=true
type NodeStateList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []NodeState `json:"items"`
}
