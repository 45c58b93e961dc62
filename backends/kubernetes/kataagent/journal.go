package kataagent

import (
	"context"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// leftDown is stored in kata.Restarted.Before, in place of an InvocationID, if the agent's restart left the unit
// inactive. systemd never assigns the all-zero ID.
const leftDown = "00000000000000000000000000000000"

// journal implements restart.Journal with annotations on the Node. Each Save is a single patch, so a reader never sees
// content marked as applied without also seeing that its restart is pending.
type journal struct {
	target *target
	unit   string
}

// Load always returns a pending restart of the unit, because the target uses a journal only when a restart is due. If
// the Node already records the unit's InvocationID for the desired content, the phase is restart.Restarting. Otherwise
// the phase is restart.Ensuring, which tells the caller to read the InvocationID first.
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

// Save records the desired content as applied. It records the restart as pending if the given record still lists the
// unit, and as done otherwise.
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
