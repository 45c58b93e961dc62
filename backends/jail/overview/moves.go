package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/ui"
)

// maxMoves limits the requests of one read for the moves of volumes.
const maxMoves = 20

// findMoves reads the latest moves. There is no list of them, so the events say which volumes to ask about.
func (f *fleet) findMoves(ctx context.Context) {
	f.moves = map[string]clusterapi.Move{}

	for _, e := range slices.Backward(f.events) {
		volume := objectOf(e).Name

		_, isKnown := f.moves[volume]
		if e.Reason != clusterapi.VolumeMoving || isKnown || len(f.moves) == maxMoves {
			continue
		}

		var move clusterapi.Move
		_ = f.Get(ctx, clusterapi.GetMove, volume, &move) // the volume may be gone, and the events show the rest

		f.moves[volume] = move
	}
}

func (f *fleet) addMoveProblem(ps *ui.Problems, volume string) {
	move := f.moves[volume]
	if move.Phase == "" || move.Phase == clusterapi.MoveDone {
		return
	}

	p := ui.Problem{
		State:    ui.Pending,
		Title:    "Volume moving",
		Objects:  []ui.Ref{{Kind: volumeKind, Name: volume}},
		Cause:    fmt.Sprintf("The move from %s to %s is in the phase %s", move.From, move.To, move.Phase),
		Remedies: []ui.Remedy{f.keel("Follow it", "volume", "move", volume, move.To)},
	}

	switch {
	case move.Failure != "":
		p.State = ui.Warning
		p.Title = "Move failed"
		p.Remedies[0].Purpose = "Try again"
	case move.Obstacle != "":
		p.State = ui.Warning
		p.Title = "Move waits"
	}

	if reason := cmp.Or(move.Obstacle, move.Failure); reason != "" {
		p.Cause += ": " + reason
	}

	ps.Add(p)
}
