package state

import (
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
)

// MovePrefix is the prefix of the keys of moves. The ID of the move follows it.
const MovePrefix = "move/"

// A MoveRecord is the stored record of a move, which transfers volumes to another node. The record is kept until the
// volumes are moved again or deleted.
type MoveRecord struct {
	ID       string            `json:"id"`
	Sequence uint64            `json:"sequence"` // higher for a later move
	Volumes  []string          `json:"volumes"`
	Jails    map[string]uint64 `json:"jails,omitempty"` // the generation of each jail when the move began

	// See clusterapi.Transfer.
	Epoch            uint64 `json:"epoch"`
	DiscardSnapshots bool   `json:"discardSnapshots,omitzero"`

	From    string `json:"from"`
	FromKey string `json:"fromKey"` // see clusterapi.Identity
	To      string `json:"to"`
	ToKey   string `json:"toKey"`

	Phase   clusterapi.MovePhase `json:"phase"`
	Failure string               `json:"failure,omitzero"`
}

// A Move is a [MoveRecord] with the timing that the current leader keeps in memory.
type Move struct {
	MoveRecord

	Since time.Duration // when the move entered its current phase
}

func loadMoves(records map[string]MoveRecord) map[string]*Move {
	moves := make(map[string]*Move, len(records))
	for id, record := range records {
		moves[id] = &Move{MoveRecord: record}
	}

	return moves
}

// In reports whether the move is in one of the given phases.
func (m *Move) In(phases ...clusterapi.MovePhase) bool {
	return slices.Contains(phases, m.Phase)
}

// Transfers reports whether the move is still copying data to the target node.
func (m *Move) Transfers() bool {
	return m.In(clusterapi.MoveCopying, clusterapi.MoveStopping)
}

// Ended reports whether the move is done or has failed, so that neither node has any step left.
func (m *Move) Ended() bool { return m.In(clusterapi.MoveDone, clusterapi.MoveFailed) }

// Carries reports whether the move includes a volume that the jail uses.
func (m *Move) Carries(jail *Jail) bool {
	for volume := range jail.BoundVolumes {
		if slices.Contains(m.Volumes, volume) {
			return true
		}
	}

	return false
}

// Suspends reports whether the move currently requires the jail to run on neither the source nor the target node,
// because one of its volumes is being handed over.
func (m *Move) Suspends(jail *Jail) bool {
	return m.In(clusterapi.MoveStopping, clusterapi.MoveSwitching) && m.Carries(jail)
}

// StepOf returns what the named node must do in the current phase of a move, such as sending, receiving or discarding
// the volumes. It returns "" if the node has nothing to do.
func (m *Move) StepOf(node string) clusterapi.TransferStep {
	var source, target clusterapi.TransferStep

	switch m.Phase {
	case clusterapi.MoveCopying:
		source = clusterapi.Send
		target = clusterapi.Receive
	case clusterapi.MoveStopping:
		source = clusterapi.Finish
		target = clusterapi.Receive
	case clusterapi.MoveStarting:
		target = clusterapi.Keep
	case clusterapi.MoveCleaning:
		source = clusterapi.Discard
	case clusterapi.MoveReverting:
		source = clusterapi.Keep
	case clusterapi.MoveDiscarding:
		target = clusterapi.Discard
	}

	switch node {
	case m.From:
		return source
	case m.To:
		return target
	default:
		return ""
	}
}

// ProgressOf returns what a node has last reported about its current task in the move, such as sending the volumes, or
// the zero value.
func (m *Move) ProgressOf(node *Node) clusterapi.TransferState {
	if reported := node.Report.Transfers[m.ID]; reported.Step == m.StepOf(node.Name) {
		return reported
	}

	return clusterapi.TransferState{}
}

// LastMove returns the latest move of a volume, or nil.
func (s *State) LastMove(volume string) (last *Move) {
	for _, move := range s.Moves {
		isLater := last == nil || move.Sequence > last.Sequence
		if isLater && slices.Contains(move.Volumes, volume) {
			last = move
		}
	}

	return last
}

// IsMoving reports whether the volumes of a jail are being transferred. The jail must not be updated during that time,
// because a node that has removed the jail for the move could not roll the update back.
func (s *State) IsMoving(jail *Jail) bool {
	for _, move := range s.Moves {
		if move.Transfers() && move.Carries(jail) {
			return true
		}
	}

	return false
}

// AddMove stores a new move, and sets its ID, sequence and phase.
func (s *State) AddMove(record MoveRecord) *Move {
	record.ID = strconv.FormatUint(s.journal.nextGeneration(), 16)
	record.Sequence = s.journal.Revision()

	move := &Move{MoveRecord: record}
	s.Moves[move.ID] = move
	s.AdvanceMove(move, clusterapi.MoveCopying, "")

	return move
}

// AdvanceMove stores the next phase of a move. The given failure is only recorded if the move has no earlier failure.
func (s *State) AdvanceMove(move *Move, phase clusterapi.MovePhase, failure string) {
	move.Phase = phase
	move.Since = s.Now

	if move.Failure == "" {
		move.Failure = failure
	}

	s.journal.Put(MovePrefix+move.ID, move.MoveRecord)

	for _, name := range []string{move.From, move.To} {
		if node := s.Nodes[name]; node != nil {
			node.Changed = s.journal.Revision()
			s.unsettleServicesOn(node)
		}
	}
}

// Reassign assigns the volumes of a move, and the jails that use them, to the target node. If an earlier leader was
// interrupted while doing so, Reassign completes the remaining work.
func (s *State) Reassign(move *Move) {
	for _, volume := range move.Volumes {
		if record := s.Volumes.Record(volume); record.Node == move.From {
			s.SaveVolume(volume, record.At(move.To, jailapi.VolumeIdentity{ID: record.ID, Epoch: move.Epoch}))
		}
	}

	source := s.Nodes[move.From]
	if source == nil {
		return
	}

	for _, name := range SortedKeys(source.Jails) {
		if !move.Carries(source.Jails[name]) {
			continue
		}

		next := source.Jails[name].Next()
		next.Node = move.To

		if next.Requested != "" {
			next.Requested = move.To
		}

		s.stopServing(name, source)
		s.SaveJail(next)
	}
}

// ForgetMove deletes the record of a move that has ended.
func (s *State) ForgetMove(move *Move) {
	s.journal.Delete(MovePrefix + move.ID)
	delete(s.Moves, move.ID)
}
