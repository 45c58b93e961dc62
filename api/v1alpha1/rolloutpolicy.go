package v1alpha1

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
)

const (
	// RolloutPolicyName is the name of the only RolloutPolicy in a cluster.
	RolloutPolicyName = "default"
	// StartupTaint keeps workloads off a new Node. The controller removes it once the node
	// has applied all its NodeConfigs.
	StartupTaint = "keel.tlspu.io/not-ready"
	// CordonAnnotation marks a Node that the controller has cordoned. Its value is the ID of
	// the slot that required the drain.
	CordonAnnotation = "keel.tlspu.io/cordoned-for"
	// ProtectionAnnotation marks a Node that the controller protects from deletion by autoscalers. Its value is a
	// comma-separated list of the autoscaler annotations that the controller has set, so that it can restore them
	// later. If an annotation had another value before, its entry is KEY=VALUE, with the value escaped as in the query
	// of a URL.
	ProtectionAnnotation = "keel.tlspu.io/protected-by"
)

// RolloutPolicy limits how many nodes all rollouts together may disrupt, and when. Its status is the controller's
// record of the rollouts in progress. A cluster has one RolloutPolicy, named default, which the controller creates if
// it is missing.
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:scope=Cluster,categories=keel
// +kubebuilder:metadata:annotations="helm.sh/resource-policy=keep"
// +kubebuilder:validation:XValidation:rule="self.metadata.name == 'default'",message="a cluster has one RolloutPolicy, which must be named default"
type RolloutPolicy struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Spec holds the limits that all rollouts share.
	// +optional
	Spec RolloutPolicySpec `json:"spec,omitempty"`
	// Status is written by the controller.
	// +optional
	Status RolloutPolicyStatus `json:"status,omitempty"`
}

// RolloutPolicySpec holds the limits that all rollouts share.
type RolloutPolicySpec struct {
	// Budgets limit how many nodes may be unavailable before rollouts wait. Every budget that selects a node applies to
	// that node. By default, 10% of all nodes and one control-plane node may be unavailable.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	Budgets []Budget `json:"budgets,omitempty"`

	// MaintenanceWindows are the times at which a drain may start. Defaults to any time.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	MaintenanceWindows []MaintenanceWindow `json:"maintenanceWindows,omitempty"`

	// MaxNotReady is how many NotReady nodes a NodeConfig may leave out and still become Ready. Those nodes apply the
	// NodeConfig when they return, and still count against the budgets. Defaults to 0.
	// +optional
	// +kubebuilder:validation:Minimum=0
	MaxNotReady int32 `json:"maxNotReady,omitempty"`
}

// Budget limits how many of the selected nodes may be NotReady, under pressure, cordoned or updating.
type Budget struct {
	// MaxUnavailable is how many of the selected nodes may be unavailable, as a number or a percentage. A percentage is
	// rounded down, but never to less than one node.
	// +required
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:MaxLength=16
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 100000 : self.matches('^([1-9][0-9]?|100)%$')",message="must be a number from 1 to 100000, or a percentage from 1% to 100%"
	MaxUnavailable intstr.IntOrString `json:"maxUnavailable"`

	// NodeSelector selects the nodes that the budget applies to. Defaults to all nodes.
	// +optional
	NodeSelector *metav1.LabelSelector `json:"nodeSelector,omitempty"`
}

// MaintenanceWindow is a recurring period of time in which drains may start.
type MaintenanceWindow struct {
	// Days on which the window opens. Defaults to every day.
	// +optional
	// +listType=set
	// +kubebuilder:validation:items:Enum=Monday;Tuesday;Wednesday;Thursday;Friday;Saturday;Sunday
	Days []string `json:"days,omitempty"`

	// Start is the time of day at which the window opens, as HH:MM.
	// +required
	// +kubebuilder:validation:Pattern=`^([01][0-9]|2[0-3]):[0-5][0-9]$`
	Start string `json:"start"`

	// End is the time of day at which the window closes, as HH:MM. If End is not after Start, the window closes on the
	// next day.
	// +required
	// +kubebuilder:validation:Pattern=`^([01][0-9]|2[0-3]):[0-5][0-9]$`
	End string `json:"end"`

	// TimeZone is the time zone of the window, as an IANA name such as Europe/Berlin. Defaults to UTC.
	// +optional
	// +kubebuilder:validation:MaxLength=64
	TimeZone string `json:"timeZone,omitempty"`
}

// RolloutPolicyStatus records all update slots and rollouts of the cluster. They are in one object so that the API
// server's optimistic locking keeps concurrent writes from exceeding a budget.
type RolloutPolicyStatus struct {
	// LastSlotID is the highest slot ID issued so far.
	// +optional
	LastSlotID int64 `json:"lastSlotID,omitempty"`
	// Slots are the update slots in use, one for each node that is being drained or updated.
	// +optional
	// +listType=atomic
	Slots []Slot `json:"slots,omitempty"`
	// Rollouts has an entry for each revision that nodes are waiting for, or that has failed.
	// +optional
	// +listType=atomic
	Rollouts []RolloutProgress `json:"rollouts,omitempty"`
	// Prunable lists the NodeConfigs that must be pruned from the nodes when they are deleted. A deleted NodeConfig
	// remains in the list until the pruning is complete.
	// +optional
	// +listType=atomic
	Prunable []Prunable `json:"prunable,omitempty"`
	// Verified lists the latest revisions of each NodeConfig whose rollouts have completed, oldest first.
	// +optional
	// +listType=atomic
	Verified []VerifiedRevision `json:"verified,omitempty"`
}

// VerifiedRevision records that a revision has passed the health checks, so that new nodes can apply it without a
// canary. The record remains even if the nodes that ran the checks are deleted.
type VerifiedRevision struct {
	// UID of the NodeConfig.
	UID types.UID `json:"uid"`
	// Revision is the ID of the verified revision.
	Revision string `json:"revision"`
	// NodeSelector is the selector that the NodeConfig had during the rollout. The revision is verified only for that
	// selector, so a different selector needs a canary again.
	// +optional
	NodeSelector string `json:"nodeSelector,omitempty"`
	// Time is when the rollout of the revision first completed.
	Time metav1.Time `json:"time"`
}

// Prunable is the controller's record of a NodeConfig with spec.prune. After the NodeConfig is deleted, the controller
// uses this record to roll the pruning out to the nodes.
type Prunable struct {
	// Name of the NodeConfig.
	Name string `json:"name"`
	// UID of the NodeConfig.
	UID types.UID `json:"uid"`
	// CreationTime is when the NodeConfig was created.
	CreationTime metav1.Time `json:"creationTime"`
	// Rollout is a copy of the NodeConfig's spec.rollout.
	// +optional
	// +kubebuilder:validation:Schemaless
	// +kubebuilder:validation:Type=object
	// +kubebuilder:pruning:PreserveUnknownFields
	Rollout *Rollout `json:"rollout,omitempty"`
	// DeletionTime is when the controller confirmed the deletion of the NodeConfig. A NodeConfig that disappears
	// because its CRD was deleted does not count as deleted.
	// +optional
	DeletionTime *metav1.Time `json:"deletionTime,omitempty"`
	// PrunedTime is when the controller found that no node has anything left to prune.
	// +optional
	PrunedTime *metav1.Time `json:"prunedTime,omitempty"`
}

// Tombstone returns an empty NodeConfig that stands in for a deleted NodeConfig while the nodes are pruned. The
// tombstone is not stored on the API server: the agents and the controller each build it from their own records. The
// rollout argument may be nil.
func Tombstone(name string, uid types.UID, rollout *Rollout) *NodeConfig {
	if rollout == nil {
		rollout = &Rollout{}
	}

	// Do not append the suffix twice. An agent that restarts during the pruning finds the tombstone's UID in its
	// records, and passes that UID here.
	uid = types.UID(strings.TrimSuffix(string(uid), tombstoneSuffix))

	return &NodeConfig{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: uid + tombstoneSuffix, Generation: 1},
		Spec:       NodeConfigSpec{Prune: true, Rollout: rollout},
	}
}

const tombstoneSuffix = "-deleted"

// IsTombstone reports whether nc was built by Tombstone.
func (nc *NodeConfig) IsTombstone() bool { return strings.HasSuffix(string(nc.UID), tombstoneSuffix) }

// Slot is the controller's record of an update slot that is in use, while its node is being drained or updated.
type Slot struct {
	// Node is the name of the Node.
	Node string `json:"node"`
	// NodeUID distinguishes the Node from a later one with the same name.
	NodeUID types.UID `json:"nodeUID"`
	// Spec describes the slot. The controller copies it to spec.slot of the node's NodeState, after draining the node
	// if that is required.
	Spec SlotSpec `json:"spec"`
	// Draining is true while the controller is still evicting the node's pods.
	// +optional
	Draining bool `json:"draining,omitempty"`
	// Since is when the current stage began: first the drain, and then the update.
	Since metav1.Time `json:"since"`
	// NodeDeletedTime is when the controller noticed that the Node was deleted. The controller keeps the slot for a few
	// more seconds, until it knows whether the node had begun the update.
	// +optional
	NodeDeletedTime *metav1.Time `json:"nodeDeletedTime,omitempty"`
}

// RolloutState summarizes a rollout in one word, such as Progressing or Halted.
type RolloutState string

const (
	// RolloutProgressing means that nodes are being drained or updated.
	RolloutProgressing RolloutState = "Progressing"
	// RolloutBlocked means that nodes are waiting, for example for a budget or a window.
	RolloutBlocked RolloutState = "Blocked"
	// RolloutStalled means that the rollout needs help: the drain has timed out on every node that is still waiting, the
	// cluster refuses the check Pod, or the remaining nodes have a revision that clashes with this one.
	RolloutStalled RolloutState = "Stalled"
	// RolloutPaused means that the NodeConfig is paused or suspended.
	RolloutPaused RolloutState = "Paused"
	// RolloutHalted means that more than maxFailed nodes have failed, or that an operator has undone the rollout.
	RolloutHalted RolloutState = "Halted"
	// RolloutFinished means that no node is waiting, but some have failed.
	RolloutFinished RolloutState = "Finished"
)

// RolloutProgress is the state of the rollout of one revision of a NodeConfig.
type RolloutProgress struct {
	// NodeConfig is the name of the NodeConfig.
	NodeConfig string `json:"nodeConfig"`
	// UID of the NodeConfig.
	UID types.UID `json:"uid"`
	// Revision is the revision that the agents have reported.
	Revision string `json:"revision"`
	// RepeatedAs is the latest other revision ID under which agents have reported the same content, for example after a
	// Secret got a new annotation.
	// +optional
	RepeatedAs string `json:"repeatedAs,omitempty"`
	// ObservedGeneration is the latest generation for which an agent reported Revision.
	ObservedGeneration int64 `json:"observedGeneration"`
	// ObservedTime is when ObservedGeneration last changed.
	// +optional
	ObservedTime metav1.Time `json:"observedTime,omitzero"`
	// State is Progressing, Blocked, Stalled, Paused, Halted or Finished.
	State RolloutState `json:"state"`
	// Message explains State.
	Message string `json:"message"`
	// StartTime is when the first node began to wait.
	StartTime metav1.Time `json:"startTime"`
	// LastProgressTime is when a node last finished an update.
	// +optional
	LastProgressTime *metav1.Time `json:"lastProgressTime,omitempty"`
	// FirstSlotID is the lowest slot ID that belongs to this rollout. Updates in slots with lower IDs belong to earlier
	// rollouts.
	FirstSlotID int64 `json:"firstSlotID"`
	// Failures lists the first maxFailed+1 nodes that have failed. An entry remains even if its Node is deleted, except
	// as LostNode describes.
	// +optional
	// +listType=atomic
	Failures []NodeIssue `json:"failures,omitempty"`
	// LostNode is a node that halted the rollout without a verdict of its agent, and was then deleted. The rollout went
	// on with a single node, and shared no slot, until a later slot passed. That happens only once, because the revision
	// may be what destroys the nodes.
	// +optional
	LostNode *NodeAtSlot `json:"lostNode,omitempty"`
	// Clashes lists the revisions of other NodeConfigs that have failed on a node that had this one. A node that has
	// one of them gets this revision only after that one is replaced or pruned.
	// +optional
	// +listType=atomic
	Clashes []SlotRevision `json:"clashes,omitempty"`
	// Retrying lists the nodes whose slot has ended without a verdict on the revision. No other node gets the revision
	// until they have tried again.
	// +optional
	// +listType=atomic
	Retrying []NodeAtSlot `json:"retrying,omitempty"`
	// Postponed lists the nodes that could not be drained, could not join or did not respond. They are
	// tried again after all others.
	// +optional
	// +listType=atomic
	Postponed []NodeIssue `json:"postponed,omitempty"`
	// AlreadyNotReady lists the nodes that have been NotReady since before their update. The revision is not blamed for
	// their state.
	// +optional
	// +listType=atomic
	AlreadyNotReady []string `json:"alreadyNotReady,omitempty"`
	// Undo is a request to roll the revision back, which keel rollout undo sets. It is in the status rather than in a
	// spec, so that GitOps tools do not revert it.
	// +optional
	Undo *Undo `json:"undo,omitempty"`
	// Leaving is true if the revision prunes the NodeConfig from nodes that the NodeConfig no longer selects.
	// +optional
	Leaving bool `json:"leaving,omitempty"`
}

// Is reports whether the rollout is in the given state. It returns false if p is nil.
func (p *RolloutProgress) Is(state RolloutState) bool { return p != nil && p.State == state }

// UndoneDir is the directory in which a control-plane node keeps the files of a revision that it has undone, as
// NAME/REVISION/PATH. Keel never deletes these copies.
const UndoneDir = "/var/lib/keel/undone"

// Undo is an operator's request to halt a rollout, and to roll back all nodes that its revision has changed.
type Undo struct {
	// Revision is the last good revision, if the nodes have a record of one. The controller removes the startup taint
	// from new nodes that run this revision.
	// +optional
	Revision string `json:"revision,omitempty"`
	// ReleaseNewNodes also removes the startup taint from new nodes that have applied no revision of the NodeConfig.
	// +optional
	ReleaseNewNodes bool `json:"releaseNewNodes,omitempty"`
}

// NodeAtSlot identifies a node, and a moment in the sequence of slots.
type NodeAtSlot struct {
	// Name of the Node.
	Name string `json:"name"`
	// UID of the Node.
	UID types.UID `json:"uid"`
	// SlotID is the ID of the latest slot at that moment.
	SlotID int64 `json:"slotID"`
}

// NodeIssue is a problem of one node in a rollout.
type NodeIssue struct {
	// Node is the name of the Node.
	Node string `json:"node"`
	// Message describes the problem.
	Message string `json:"message"`
	// Time is when the controller recorded the problem.
	Time metav1.Time `json:"time"`
	// UnconfirmedBy is the UID of the Node, if the controller has inferred the failure from the node's silence or its
	// conditions. It is empty if the agent has reported the failure.
	// +optional
	UnconfirmedBy types.UID `json:"unconfirmedBy,omitempty"`
	// FailedDrains is how many drains of a postponed node have timed out.
	// +optional
	FailedDrains int32 `json:"failedDrains,omitempty"`
	// FailedJoins is how many times a new node has failed to apply the revision.
	// +optional
	FailedJoins int32 `json:"failedJoins,omitempty"`
}

// RolloutPolicyList is a list of RolloutPolicies.
// +kubebuilder:object:root=true
type RolloutPolicyList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []RolloutPolicy `json:"items"`
}
