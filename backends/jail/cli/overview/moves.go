package overview

import (
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/ui"
)

// failedMoveAge is how long the overview keeps showing a failed attempt to move a volume to another
// node as a problem.
const failedMoveAge = time.Hour

func (f *fleet) indexMoves() {
	f.lastMove = map[string]clusterapi.Move{}

	for _, move := range f.moves {
		for _, volume := range move.Volumes {
			f.lastMove[volume] = move
		}
	}
}

// isMoving reports whether a move is in progress. That is the case until the volume's jails are ready on the target
// node, or the move is aborted.
func isMoving(move clusterapi.Move) bool {
	return canBeCancelled(move) || move.Phase == clusterapi.MoveSwitching || move.Phase == clusterapi.MoveStarting
}

func canBeCancelled(move clusterapi.Move) bool {
	return move.Phase == clusterapi.MoveCopying || move.Phase == clusterapi.MoveStopping
}

// needsAnotherAttempt reports whether a move has failed recently, so that the operator should retry it. It returns
// false if the move was cancelled, or the volume has since left the source node in another way, such as a recovery.
func (d diagnosis) needsAnotherAttempt(v jailapi.Volume, move clusterapi.Move) bool {
	if move.Failure == clusterapi.MoveCancelled || v.Node != move.From {
		return false
	}

	return slices.ContainsFunc(d.fleet.events, func(e clusterapi.Event) bool {
		isRecentFailure := e.Reason == clusterapi.VolumeMoveFailed && d.fleet.now.Sub(e.Time) < failedMoveAge
		return isRecentFailure && objectOf(e) == ui.Ref{Kind: volumeKind, Name: v.Name}
	})
}

func (d diagnosis) addMoveProblem(ps *ui.Problems, v jailapi.Volume) {
	move := d.fleet.lastMove[v.Name]

	p := ui.Problem{
		State: ui.Pending,
		Title: "Volume moving",
		Cause: fmt.Sprintf("The move from %s to %s is in the phase %s", move.From, move.To, move.Phase),
	}

	if move.Failure != "" {
		p.Cause = fmt.Sprintf("The move from %s to %s was aborted: %s", move.From, move.To, move.Failure)
	}

	// While a move is in progress, keel volume move follows it. At any other time, that command is refused or starts a
	// new move, so it is suggested only to follow a move or to retry one.
	switch {
	case move.Phase == "", move.Phase == clusterapi.MoveDone:
		return
	case isMoving(move):
		p.Remedies = []ui.Remedy{d.fleet.keel("Follow the move", "volume", "move", v.Name, move.To)}
	case move.Phase != clusterapi.MoveFailed:
		p.Remedies = []ui.Remedy{d.fleet.keel("Check the nodes that still have to clean up after the move", "get", "nodes")}
	case d.needsAnotherAttempt(v, move):
		p.State = ui.Warning
		p.Title = "Move failed"
		p.Remedies = []ui.Remedy{d.fleet.keel("Fix the cause, and try again", "volume", "move", v.Name, move.To)}
	default:
		return
	}

	if move.Obstacle != "" {
		p.State = ui.Warning
		p.Title = "Move delayed"
		p.Cause += "; " + move.Obstacle
	}

	if canBeCancelled(move) {
		p.Remedies = append(p.Remedies, d.fleet.keel("Cancel the move", "volume", "move", v.Name, "--cancel"))
	}

	p.Objects = []ui.Ref{{Kind: volumeKind, Name: v.Name}}
	ps.Add(p)
}
