package kataagent

import (
	"context"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// leftDown replaces the InvocationID of a unit that the agent's restart left inactive.
// systemd never assigns the null ID.
const leftDown = "00000000000000000000000000000000"

// journal implements restart.Journal on Node annotations. Each Save is a single patch, so
// readers never see content as applied without its pending restart.
type journal struct {
	target *target
	unit   string
}

// Load returns the pending restart. If none is recorded yet, its phase tells the caller
// to read the InvocationID first.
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

// Save records the content as applied. The restart is pending as long as r has the unit.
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

// Clear marks the restart as done. During teardown it also releases the Node.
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
