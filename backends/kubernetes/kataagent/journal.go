package kataagent

import (
	"context"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/restart"
)

// A journal is the record of a restart in the annotations of the Node. Each Save is one
// request: no reader sees a content as applied without its pending restart.
type journal struct {
	target *target
	unit   string
}

// Load returns the pending restart. If the Node does not have it yet, the record says that
// the InvocationID must be read first.
func (j *journal) Load(context.Context) (restart.Record, bool, error) {
	rec, _ := j.target.own.restarted()
	r := restart.Record{Phase: restart.Ensuring, Units: map[string]string{j.unit: ""}}
	if rec.State == kata.Pending && rec.Before != "" && rec.Unit == j.unit && rec.Hash == j.target.want.hash() {
		r = restart.Record{Phase: restart.Restarting, Units: map[string]string{j.unit: rec.Before}}
	}
	return r, true, nil
}

// Save records the content as applied. The restart is pending as long as r has the unit.
func (j *journal) Save(ctx context.Context, r restart.Record) error {
	rec := kata.Restarted{Hash: j.target.want.hash(), Unit: j.unit, State: kata.Done}
	if before, pending := r.Units[j.unit]; pending {
		rec.Before, rec.State = before, kata.Pending
	}
	return j.target.set(ctx, map[string]any{kata.AppliedAnnotation: rec.Hash, kata.RestartedAnnotation: rec.String()})
}

// Clear records that the unit was restarted. Without a reference that is the end: it
// removes the record.
func (j *journal) Clear(ctx context.Context) error {
	if j.target.own == nil { // after a Save with this error
		return errConflict
	}
	rec, _ := j.target.own.restarted()
	pending := rec.State == kata.Pending
	rec.State = kata.Done
	var err error
	switch {
	case j.target.want.release:
		_, err = j.target.release(ctx)
	case pending:
		err = j.target.set(ctx, map[string]any{kata.RestartedAnnotation: rec.String()})
	}
	if err == nil && pending {
		j.target.metrics.restarts.Inc()
	}
	return err
}
