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
	// ProtectionAnnotation marks a Node that the controller keeps autoscalers from deleting. Its
	// value lists the annotations that it has set for that, separated by commas. One that had another
	// value is followed by "=" and that value, escaped as in the query of a URL.
	ProtectionAnnotation = "keel.tlspu.io/protected-by"
)

// RolloutPolicy limits how many nodes all rollouts together may disrupt. Its status is the
// controller's record of the rollouts in progress. The controller creates it when needed.
// +kubebuilder:object:root=true
// +kubebuilder:subresource:status
// +kubebuilder:resource:scope=Cluster,categories=keel
// +kubebuilder:metadata:annotations="helm.sh/resource-policy=keep"
// +kubebuilder:validation:XValidation:rule="self.metadata.name == 'default'",message="a cluster has one RolloutPolicy, which must be named default"
type RolloutPolicy struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Spec holds the limits.
	// +optional
	Spec RolloutPolicySpec `json:"spec,omitempty"`
	// Status is written by the controller.
	// +optional
	Status RolloutPolicyStatus `json:"status,omitempty"`
}

// RolloutPolicySpec holds the limits that all rollouts share.
type RolloutPolicySpec struct {
	// Budgets limit unavailable nodes. Every budget that selects a node applies to it. The
	// default is 10% of all nodes, and one control-plane node.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	Budgets []Budget `json:"budgets,omitempty"`

	// MaintenanceWindows are the times at which a drain may start. Defaults to any time.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=32
	MaintenanceWindows []MaintenanceWindow `json:"maintenanceWindows,omitempty"`

	// MaxNotReady is how many NotReady nodes a NodeConfig need not wait for before it is Ready. They
	// get it when they return, and still count against the budgets.
	// +optional
	// +kubebuilder:validation:Minimum=0
	MaxNotReady int32 `json:"maxNotReady,omitempty"`
}

// Budget limits how many of the selected nodes may be NotReady, under pressure, cordoned or updating.
type Budget struct {
	// MaxUnavailable is a number or a percentage, which is rounded down to at least 1.
	// +required
	// +kubebuilder:validation:XIntOrString
	// +kubebuilder:validation:MaxLength=16
	// +kubebuilder:validation:XValidation:rule="type(self) == int ? self >= 1 && self <= 100000 : self.matches('^([1-9][0-9]?|100)%$')",message="must be a number from 1 to 100000, or a percentage from 1% to 100%"
	MaxUnavailable intstr.IntOrString `json:"maxUnavailable"`

	// NodeSelector defaults to all nodes.
	// +optional
	NodeSelector *metav1.LabelSelector `json:"nodeSelector,omitempty"`
}

// MaintenanceWindow is a recurring period of time.
type MaintenanceWindow struct {
	// Days on which the window opens. Defaults to every day.
	// +optional
	// +listType=set
	// +kubebuilder:validation:items:Enum=Monday;Tuesday;Wednesday;Thursday;Friday;Saturday;Sunday
	Days []string `json:"days,omitempty"`

	// Start is the time of day, as HH:MM.
	// +required
	// +kubebuilder:validation:Pattern=`^([01][0-9]|2[0-3]):[0-5][0-9]$`
	Start string `json:"start"`

	// End is the time of day, as HH:MM. If it is not after Start, it is on the next day.
	// +required
	// +kubebuilder:validation:Pattern=`^([01][0-9]|2[0-3]):[0-5][0-9]$`
	End string `json:"end"`

	// TimeZone is an IANA name such as Europe/Berlin. Defaults to UTC.
	// +optional
	// +kubebuilder:validation:MaxLength=64
	TimeZone string `json:"timeZone,omitempty"`
}

// RolloutPolicyStatus records all slots and rollouts in one object, so that one optimistic
// lock protects the budgets.
type RolloutPolicyStatus struct {
	// LastSlotID is the highest slot ID issued so far.
	// +optional
	LastSlotID int64 `json:"lastSlotID,omitempty"`
	// Slots are the nodes that are being drained or updated.
	// +optional
	// +listType=atomic
	Slots []Slot `json:"slots,omitempty"`
	// Rollouts are the revisions that nodes are waiting for, or that have failed.
	// +optional
	// +listType=atomic
	Rollouts []RolloutProgress `json:"rollouts,omitempty"`
	// Prunable lists the NodeConfigs that are pruned when they are deleted. Each stays listed until it is pruned.
	// +optional
	// +listType=atomic
	Prunable []Prunable `json:"prunable,omitempty"`
	// Verified lists the latest revisions of each NodeConfig whose rollouts have completed, oldest first.
	// +optional
	// +listType=atomic
	Verified []VerifiedRevision `json:"verified,omitempty"`
}

// VerifiedRevision records that a revision has passed the health checks, so that new nodes can apply it without a
// canary. The record stays when the nodes that ran the checks are deleted.
type VerifiedRevision struct {
	// UID of the NodeConfig.
	UID types.UID `json:"uid"`
	// Revision is its ID.
	Revision string `json:"revision"`
	// NodeSelector is the selector that the NodeConfig had. It says nothing about other nodes.
	// +optional
	NodeSelector string `json:"nodeSelector,omitempty"`
	// Time is when its rollout first completed.
	Time metav1.Time `json:"time"`
}

// Prunable is the controller's record of a NodeConfig with spec.prune, from which it prunes the nodes after the
// NodeConfig is deleted.
type Prunable struct {
	// Name of the NodeConfig.
	Name string `json:"name"`
	// UID of the NodeConfig.
	UID types.UID `json:"uid"`
	// CreationTime is when the NodeConfig was created.
	CreationTime metav1.Time `json:"creationTime"`
	// Rollout is its spec.rollout.
	// +optional
	// +kubebuilder:validation:Schemaless
	// +kubebuilder:validation:Type=object
	// +kubebuilder:pruning:PreserveUnknownFields
	Rollout *Rollout `json:"rollout,omitempty"`
	// DeletionTime is when the controller confirmed that the NodeConfig was deleted, and its CRD was not.
	// +optional
	DeletionTime *metav1.Time `json:"deletionTime,omitempty"`
}

// Tombstone returns an empty NodeConfig that replaces a deleted NodeConfig while the nodes are pruned. Agents and the
// controller each build it from their own records. rollout may be nil.
func Tombstone(name string, uid types.UID, rollout *Rollout) *NodeConfig {
	if rollout == nil {
		rollout = &Rollout{}
	}

	// An agent that restarts in the middle of the pruning finds the tombstone's own UID in its records.
	uid = types.UID(strings.TrimSuffix(string(uid), tombstoneSuffix))

	return &NodeConfig{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: uid + tombstoneSuffix, Generation: 1},
		Spec:       NodeConfigSpec{Prune: true, Rollout: rollout},
	}
}

const tombstoneSuffix = "-deleted"

// IsTombstone reports whether the NodeConfig is a result of Tombstone.
func (nc *NodeConfig) IsTombstone() bool { return strings.HasSuffix(string(nc.UID), tombstoneSuffix) }

// Slot is the controller's record of an update slot that is in use, while its node is being drained or updated.
type Slot struct {
	// Node is the name of the Node.
	Node string `json:"node"`
	// NodeUID distinguishes the Node from a later one with the same name.
	NodeUID types.UID `json:"nodeUID"`
	// Spec is copied to spec.slot of the node's NodeState once the node is drained.
	Spec SlotSpec `json:"spec"`
	// Draining is true until the node's pods are gone.
	// +optional
	Draining bool `json:"draining,omitempty"`
	// Since is when the drain, and afterwards the update, began.
	Since metav1.Time `json:"since"`
	// NodeDeletedTime is when the controller found the Node deleted. The slot stays for a few
	// more seconds, until it is known whether the update had begun.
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
	// RolloutStalled means that only nodes remain whose drain has timed out.
	RolloutStalled RolloutState = "Stalled"
	// RolloutPaused means that the NodeConfig is paused or suspended.
	RolloutPaused RolloutState = "Paused"
	// RolloutHalted means that more than maxFailed nodes have failed, or that it was undone.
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
	// RepeatedAs is the latest other revision that agents have reported with the same content.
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
	// FirstSlotID separates the updates of this rollout from earlier ones.
	FirstSlotID int64 `json:"firstSlotID"`
	// Failures lists the first maxFailed+1 failed nodes, even after they are deleted.
	// +optional
	// +listType=atomic
	Failures []NodeIssue `json:"failures,omitempty"`
	// Postponed lists the nodes that could not be drained, could not join or did not respond. They are
	// tried again after all others.
	// +optional
	// +listType=atomic
	Postponed []NodeIssue `json:"postponed,omitempty"`
	// AlreadyNotReady lists the nodes that have been NotReady since before their update.
	// +optional
	// +listType=atomic
	AlreadyNotReady []string `json:"alreadyNotReady,omitempty"`
	// Undo is set by keel rollout undo. It is not part of a spec, so GitOps tools leave it alone.
	// +optional
	Undo *Undo `json:"undo,omitempty"`
	// Leaving is true if the revision prunes the NodeConfig from nodes that it no longer selects.
	// +optional
	Leaving bool `json:"leaving,omitempty"`
}

// Is reports whether the rollout is in the given state. It returns false if p is nil.
func (p *RolloutProgress) Is(state RolloutState) bool { return p != nil && p.State == state }

// Undo is an operator's request to halt a rollout, and to roll back all nodes that its revision has changed.
type Undo struct {
	// Revision is the last good revision, if nodes have a record of one. New nodes that have it
	// lose their startup taint.
	// +optional
	Revision string `json:"revision,omitempty"`
	// ReleaseNewNodes also removes the startup taint from nodes that have no revision at all.
	// +optional
	ReleaseNewNodes bool `json:"releaseNewNodes,omitempty"`
}

// NodeIssue is a problem of one node in a rollout.
type NodeIssue struct {
	// Node is the name of the Node.
	Node string `json:"node"`
	// Message is the cause.
	Message string `json:"message"`
	// Time is when the controller recorded it.
	Time metav1.Time `json:"time"`
	// FailedDrains counts the drains of a postponed node that have timed out.
	// +optional
	FailedDrains int32 `json:"failedDrains,omitempty"`
	// FailedJoins counts the attempts of a new node that have failed.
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
