package clusterapi

import (
	"net/netip"

	"github.com/tlspu/keel/api/jail"
)

// The reasons of the events of a move.
const (
	VolumeMoving     = "VolumeMoving"
	VolumeMoved      = "VolumeMoved"
	VolumeMoveFailed = "VolumeMoveFailed"
)

// MoveCancelled is the Failure of a move that an operator has cancelled.
const MoveCancelled = "it was cancelled"

// A MoveRequest asks to move a volume to another node. If To is empty, the control plane chooses the node.
type MoveRequest struct {
	To string `json:"to,omitempty"`
	// DiscardSnapshots allows the move even if a volume has snapshots that only an operator may delete. Snapshots are
	// not transferred, so the move destroys them.
	DiscardSnapshots bool `json:"discardSnapshots,omitempty"`
}

// A MovePhase is the stage that a [Move] has reached, such as Copying or Stopping.
type MovePhase string

// The phases of a move that succeeds, in order.
const (
	MoveCopying   MovePhase = "Copying"   // data is copied while the jails still run on the source
	MoveStopping  MovePhase = "Stopping"  // the source removes the jails, and sends the remaining changes
	MoveSwitching MovePhase = "Switching" // the target takes over, but some records may still name the source
	MoveStarting  MovePhase = "Starting"  // the source keeps its copy until the jails are ready on the target
	MoveCleaning  MovePhase = "Cleaning"  // the source deletes its copy
	MoveDone      MovePhase = "Done"
)

// The phases of a move that fails, in order.
const (
	MoveReverting  MovePhase = "Reverting"  // the source confirms that it has the volumes, and unfences them
	MoveDiscarding MovePhase = "Discarding" // the target deletes what it has received
	MoveFailed     MovePhase = "Failed"
)

// A Move is the status of an operation that moves volumes to another node, together with the jails that use them.
type Move struct {
	ID      string    `json:"id"` // empty if the volume was on the target already
	Volumes []string  `json:"volumes"`
	Jails   []string  `json:"jails"`
	From    string    `json:"from"`
	To      string    `json:"to"`
	Phase   MovePhase `json:"phase"`
	Bytes   int64     `json:"bytes,omitempty"`   // received so far; only set during the transfer
	Failure string    `json:"failure,omitempty"` // why the move was aborted
	// Obstacle says what currently blocks the move, such as a dead node. The move continues once the obstacle is gone.
	Obstacle string `json:"obstacle,omitempty"`
}

// A TransferStep is what one node must do next while volumes are moved between nodes, such as
// sending or receiving the data. Some steps lock ("fence") a copy of a volume, so that no jail can
// use it.
type TransferStep string

// The steps of a transfer.
const (
	Send    TransferStep = "send"    // let the peer read the volumes
	Finish  TransferStep = "finish"  // fence the volumes once their jails are gone, and send the last changes
	Receive TransferStep = "receive" // read the volumes from the peer into fenced copies
	Keep    TransferStep = "keep"    // unfence the copies that this move has fenced
	Discard TransferStep = "discard" // delete the copies that this move has fenced
)

// A Transfer tells the source node or the target node of a [Move] which step to carry out, on which volumes.
type Transfer struct {
	Step    TransferStep `json:"step"`
	Volumes []string     `json:"volumes"`
	Peer    Peer         `json:"peer,omitzero"` // for Send, Finish and Receive

	Epoch            uint64 `json:"epoch,omitempty"`            // the epoch of the new copies
	DiscardSnapshots bool   `json:"discardSnapshots,omitempty"` // see MoveRequest

	// Jails lists the jails that will move with the volumes. It is only set for Receive. The target fails the step if
	// it would not admit one of these jails.
	Jails []*jail.Jail `json:"jails,omitempty"`
}

// A Peer is the node at the other end of a [Transfer]: the target for the source, and the source for the target.
type Peer struct {
	Name    string         `json:"name"`
	Address netip.AddrPort `json:"address"`
	Key     string         `json:"key"` // see Identity
}

// A TransferState is the progress that a node reports for its [Transfer], such as the bytes sent so far.
type TransferState struct {
	Step  TransferStep `json:"step"`
	Done  bool         `json:"done,omitempty"` // for Finish: the volumes are fenced
	Error string       `json:"error,omitempty"`

	// The progress is only set for the step Receive.
	Bytes    int64 `json:"bytes,omitempty"`
	CaughtUp bool  `json:"caughtUp,omitempty"` // stopping the jails later would not shorten their downtime
}
