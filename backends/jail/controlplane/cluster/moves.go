package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/identity"
	"github.com/tlspu/keel/backends/jail/controlplane/primary"
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// maxFailure is the maximum length in bytes of a move's stored failure. The text may come from a node.
const maxFailure = 1000

// Moves handles the requests to move volumes to other nodes.
type Moves struct {
	state      *state.State
	identities *identity.Registry
}

// Moves returns the handler for requests to move volumes.
func (c *Cluster) Moves() Moves { return Moves{state: c.state, identities: c.identities} }

// Begin starts moving a volume, together with the jails and other volumes that must be on the same node. If the request
// names no target, Begin chooses one. If the volume is already being moved, and the request names the same target or
// none, Begin returns the existing move.
func (m Moves) Begin(volume string, request clusterapi.MoveRequest) (clusterapi.Move, error) {
	to := request.To
	source := m.state.Nodes[m.state.Volumes.Recorded[volume]]

	switch {
	case source == nil:
		return clusterapi.Move{}, clusterapi.Missing("volume", volume)
	case to != "" && m.state.Nodes[to] == nil:
		return clusterapi.Move{}, clusterapi.Missing("node", to)
	}

	volumes, jails := m.state.Colocated(volume)

	if other := m.underWay(volumes); other != nil {
		isSame := other.Failure == "" && slices.Contains(other.Volumes, volume) && cmp.Or(to, other.To) == other.To
		if isSame {
			return m.status(other), nil
		}

		return clusterapi.Move{}, errUnderWay(other)
	}

	if to == source.Name {
		return clusterapi.Move{Volumes: volumes, From: to, To: to, Phase: clusterapi.MoveDone}, nil
	}

	target, reason := m.pickTarget(source, volumes, jails, to)
	if target == "" {
		return clusterapi.Move{}, jailapi.Conflict.Errorf("volume %s cannot move: %s", volume, reason)
	}

	return m.status(m.add(source.Name, target, volumes, jails, request.DiscardSnapshots)), nil
}

// underWay returns the operation that is currently moving one of the volumes to another node, or
// nil. A move that is only cleaning up leftover data counts as finished.
func (m Moves) underWay(volumes []string) *state.Move {
	for _, volume := range volumes {
		move := m.state.LastMove(volume)
		if move == nil || move.Ended() || move.In(clusterapi.MoveCleaning, clusterapi.MoveDiscarding) {
			continue
		}

		// A reverting move waits for its source, which may be lost and never answer. Ignore the move once the volume
		// has been recovered on another node.
		isRecovered := move.Phase == clusterapi.MoveReverting && m.state.Volumes.Recorded[volume] != move.From
		if !isRecovered {
			return move
		}
	}

	return nil
}

func errUnderWay(move *state.Move) error {
	volume := move.Volumes[0]

	switch {
	case move.Transfers():
		return jailapi.Conflict.Errorf(
			"volume %s is on its way to node %s: wait for that move to finish, or run keel volume move %[1]s --cancel",
			volume, move.To)
	case move.Phase == clusterapi.MoveReverting:
		return jailapi.Conflict.Errorf(
			"the last move of volume %s has failed, and waits for node %s to revert it: try again when that is done",
			volume, move.From)
	default:
		return jailapi.Conflict.Errorf(
			"node %s has taken over volume %s, and node %s keeps the old copy until the jails are ready: "+
				"wait, or discard that copy with keel volume rm %[2]s --node %[3]s --yes", move.To, volume, move.From)
	}
}

func (m Moves) pickTarget(source *state.Node, volumes []string, jails []*state.Jail, to string) (node, reason string) {
	if reason := scheduler.Immovable(m.state, source, volumes, jails); reason != "" {
		return "", reason
	}

	for _, jail := range jails {
		if jail.Requested != "" && to == "" {
			return "", "jail " + jail.Name() + " was applied with --node: specify the target node, " +
				"as in keel volume move NAME NODE"
		}
	}

	return scheduler.PickTarget(m.state, source, volumes, jails, to)
}

func (m Moves) add(from, to string, volumes []string, jails []*state.Jail, discardSnapshots bool) *state.Move {
	source, _ := m.identities.Get(from) // if a key is missing, the nodes refuse each other
	target, _ := m.identities.Get(to)

	record := state.MoveRecord{
		Volumes: volumes,
		Jails:   map[string]uint64{},
		From:    from,
		FromKey: source.Key,
		To:      to,
		ToKey:   target.Key,

		Epoch:            primary.NextEpoch(m.state, volumes...),
		DiscardSnapshots: discardSnapshots,
	}

	for _, jail := range jails {
		record.Jails[jail.Name()] = jail.Generation
	}

	move := m.state.AddMove(record)
	recordMoveEvent(m.state, move, clusterapi.VolumeMoving, "")

	return move
}

// Cancel aborts the move of a volume. It fails if the target has already taken over.
func (m Moves) Cancel(volume string) (clusterapi.Move, error) {
	move := m.state.LastMove(volume)

	switch {
	case move == nil:
		return clusterapi.Move{}, clusterapi.Missing("move of volume", volume)
	case move.Transfers():
		advanceMove(m.state, move, clusterapi.MoveReverting, clusterapi.MoveCancelled)
	case move.Failure == "":
		return clusterapi.Move{}, jailapi.Conflict.Errorf(
			"node %s has taken over volume %s already, so the move cannot be cancelled: move it back instead",
			move.To, volume)
	}

	return m.status(move), nil
}

// Get returns the last move of a volume.
func (m Moves) Get(volume string) (clusterapi.Move, error) {
	move := m.state.LastMove(volume)
	if move == nil {
		return clusterapi.Move{}, clusterapi.Missing("move of volume", volume)
	}

	return m.status(move), nil
}

// List returns all moves that are still recorded, the oldest first.
func (m Moves) List() []clusterapi.Move {
	byAge := func(a, b *state.Move) int { return cmp.Compare(a.Sequence, b.Sequence) }

	all := []clusterapi.Move{}
	for _, move := range slices.SortedFunc(maps.Values(m.state.Moves), byAge) {
		all = append(all, m.status(move))
	}

	return all
}

func (m Moves) status(move *state.Move) clusterapi.Move {
	status := clusterapi.Move{
		ID:       move.ID,
		Volumes:  move.Volumes,
		Jails:    state.SortedKeys(move.Jails),
		From:     move.From,
		To:       move.To,
		Phase:    move.Phase,
		Failure:  move.Failure,
		Obstacle: cmp.Or(m.nodeObstacle(move, move.From), m.nodeObstacle(move, move.To), m.jailObstacle(move)),
	}

	if target := m.state.Nodes[move.To]; target != nil {
		status.Bytes = move.ProgressOf(target).Bytes
	}

	return status
}

func (m Moves) nodeObstacle(move *state.Move, name string) string {
	node := m.state.Nodes[name]
	if node == nil || move.StepOf(name) == "" {
		return ""
	}

	if !node.Alive() {
		return "node " + name + " is " + node.Status
	}

	if problem := cmp.Or(move.ProgressOf(node).Error, node.Report.Problem); problem != "" {
		return "node " + name + ": " + problem
	}

	return ""
}

func (m Moves) jailObstacle(move *state.Move) string {
	if move.Phase != clusterapi.MoveStarting {
		return ""
	}

	for _, volume := range move.Volumes {
		if m.state.Volumes.Record(volume).SplitBrain {
			return m.state.Volumes.BlockReason(volume)
		}
	}

	jail := scheduler.Unready(m.state, move)
	if jail == nil {
		return ""
	}

	if failure := observedStatus(m.state, jail).LastError; failure != "" {
		return "jail " + jail.Name() + ": " + failure
	}

	return ""
}

// advanceMoves takes each move of volumes between nodes to its next phases, as far as the progress
// that the nodes report allows. It also forgets finished moves whose volumes have since been
// deleted or moved again.
func advanceMoves(input scheduler.Input) {
	cluster := input.State

	for _, id := range state.SortedKeys(cluster.Moves) {
		move := cluster.Moves[id]

		for !move.Ended() {
			phase, failure := scheduler.NextPhase(input, move)
			if phase == move.Phase {
				break
			}

			advanceMove(cluster, move, phase, failure)
		}

		isRelevant := func(volume string) bool {
			return cluster.Volumes.Recorded[volume] != "" && cluster.LastMove(volume) == move
		}

		if move.Ended() && !slices.ContainsFunc(move.Volumes, isRelevant) {
			cluster.ForgetMove(move)
		}
	}
}

func advanceMove(cluster *state.State, move *state.Move, phase clusterapi.MovePhase, failure string) {
	// The stored phase Switching has already committed the move to its target. If a crash interrupts these writes, the
	// next leader completes them.
	if phase == clusterapi.MoveStarting {
		cluster.Reassign(move)
		recordMoveEvent(cluster, move, clusterapi.VolumeMoved, "")
	}

	failure = document.Cut(failure, maxFailure)
	cluster.AdvanceMove(move, phase, failure)

	if failure != "" {
		recordMoveEvent(cluster, move, clusterapi.VolumeMoveFailed, failure)
	}
}

func recordMoveEvent(cluster *state.State, move *state.Move, reason, failure string) {
	message := strings.TrimSuffix(fmt.Sprintf("from %s to %s: %s", move.From, move.To, failure), ": ")

	for _, volume := range move.Volumes {
		cluster.Events.Record("volume/"+volume, reason, "%s", message)
	}
}
