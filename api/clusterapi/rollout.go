package clusterapi

import (
	"slices"
	"time"
)

// DiscardVolumes is a query parameter of DeleteNode. Unless it is "true", a node with volumes stays.
const DiscardVolumes = "discardVolumes"

// AllowImageChange is a query parameter of ApproveNode. Unless it is "true", no jail with volumes gets another image.
const AllowImageChange = "allowImageChange"

// The states of a revision.
const (
	Progressing = "Progressing" // its replicas have yet to prove themselves
	Complete    = "Complete"    // all of them did
	Halted      = "Halted"      // it has failed, and no further replica is replaced
	RolledBack  = "RolledBack"  // it has failed, and the service returned to its last complete revision
	Superseded  = "Superseded"  // another one was applied while it was progressing
)

// A Revision is one version of the template of a service, together with the digest of its image.
type Revision struct {
	Number  int       `json:"number"`
	Current bool      `json:"current"`
	Created time.Time `json:"created,omitzero"`
	Image   string    `json:"image"`
	State   string    `json:"state"`           // such as Complete
	Cause   string    `json:"cause,omitempty"` // of a failure
}

// An UndoRequest names the revision to which keel rollout undo returns a service. 0 means the last complete one before
// the current one.
type UndoRequest struct {
	Revision int `json:"revision"`
}

// An Event records a decision of the control plane.
type Event struct {
	Sequence uint64    `json:"sequence"` // orders events, whatever the clocks of the leaders said
	Time     time.Time `json:"time"`
	Object   string    `json:"object"` // such as "node/node-1", "jail/web-0", "service/web" or "cluster"
	Reason   string    `json:"reason"` // one of the constants below
	Message  string    `json:"message"`
}

// The reasons of events.
const (
	NodeDead             = "NodeDead"
	NodeAlive            = "NodeAlive"
	NodeAwaitingApproval = "NodeAwaitingApproval"
	NodeRevoked          = "NodeRevoked"
	NodeLost             = "NodeLost"
	NodeReturned         = "NodeReturned"
	NodeRemoved          = "NodeRemoved"
	NodeLabelled         = "NodeLabelled"
	NodeKeyReplaced      = "NodeKeyReplaced"
	MovesSuspended       = "MovesSuspended"
	MovesResumed         = "MovesResumed"
	LeaderResigned       = "LeaderResigned"
	JailMoved            = "JailMoved"
	JailCannotStart      = "JailCannotStart"
	CopyStopped          = "CopyStopped"
	VolumeDiscarded      = "VolumeDiscarded"
	VolumeRecovered      = "VolumeRecovered"
	UpdateStarted        = "UpdateStarted"
	UpdateComplete       = "UpdateComplete"
	UpdateHalted         = "UpdateHalted"
	UpdateRolledBack     = "UpdateRolledBack"

	StoreBackupFailed  = "StoreBackupFailed"
	StoreBackupResumed = "StoreBackupResumed"
)

// StoreBackupFailure returns the event with which the control plane's own backups began to fail, if they still do. It
// takes events oldest first.
func StoreBackupFailure(events []Event) (_ Event, isFailing bool) {
	for _, e := range slices.Backward(events) {
		if e.Reason == StoreBackupFailed || e.Reason == StoreBackupResumed {
			return e, e.Reason == StoreBackupFailed
		}
	}

	return Event{}, false
}

// The labels by which a control plane has an agent monitor a new replica. See jailapi.JailStatus.Monitoring.
const (
	// MonitorLabel is how long its probes must succeed, such as "10s".
	MonitorLabel = "keel.tlspu.io/monitor"
	// UpdateLabel is "true" if it has no new data to initialize, so that its first check need not wait.
	UpdateLabel = "keel.tlspu.io/update"
	// NewPortLabel is a TCP port that the previous version did not have. It must accept connections, whatever the probe.
	NewPortLabel = "keel.tlspu.io/new-port"
)
