package kataagent

import (
	"context"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// leftDown is a fake systemd InvocationID, which systemd itself never assigns. The agent stores it
// in kata.Restarted.Before to remember that its restart left the service inactive.
const leftDown = "00000000000000000000000000000000"

// journal remembers a pending service restart in the Node's annotations, so that the restart still
// happens if the agent is killed. It implements restart.Journal. One patch marks both the content
// as applied and the restart as pending, so nobody sees the first without the second.
type journal struct {
	target *target
	unit   string
}

// Load returns the progress of j.unit's restart, from the Node's annotations. It always reports a
// pending restart, because a journal is only used when one is due. The phase is restart.Restarting
// if the unit's InvocationID from before this restart is stored, and otherwise restart.Ensuring.
func (j *journal) Load(context.Context) (restart.Record, bool, error) {
	rec, _ := j.target.node.restarted()
	r := restart.Record{Phase: restart.Ensuring, Units: map[string]string{j.unit: ""}}
	pending := rec.State == kata.Pending && rec.Unit == j.unit
	if pending && rec.Before != "" && rec.Hash == j.target.desired.hash() {
		r = restart.Record{Phase: restart.Restarting, Units: map[string]string{j.unit: rec.Before}}
	}
	if pending && rec.Before == leftDown {
		r.Down = []string{systemd.FullName(j.unit)}
	}

	return r, true, nil
}

// Save annotates the Node to say that the desired containerd drop-in is written. The annotation
// marks the service restart as pending if r still lists j.unit, and as done otherwise.
func (j *journal) Save(ctx context.Context, r restart.Record) error {
	rec := kata.Restarted{Hash: j.target.desired.hash(), Unit: j.unit, State: kata.Done}
	if before, pending := r.Units[j.unit]; pending {
		rec.Before = before
		rec.State = kata.Pending

		if r.IsDown(j.unit) {
			rec.Before = leftDown
		}
	}

	return j.target.recordApplied(ctx, rec)
}

// Clear marks the restart as done. If the drop-in is being removed, it removes the agent's label and annotations
// instead.
func (j *journal) Clear(ctx context.Context) error {
	if j.target.node == nil { // an earlier Save hit a conflict
		return errConflict
	}

	rec, _ := j.target.node.restarted()
	pending := rec.State == kata.Pending
	rec.State = kata.Done
	var err error

	switch {
	case j.target.desired.release:
		_, err = j.target.release(ctx)
	case pending:
		err = j.target.patchNode(ctx, map[string]any{kata.RestartedAnnotation: rec.String()})
	}

	if err == nil && pending {
		j.target.metrics.restarts.Inc()
	}

	return err
}
