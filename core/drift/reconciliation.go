package drift

import (
	"context"
	"fmt"
	"reflect"
	"slices"
)

// rounds is the maximum number of plans in a Reconciliation: the first, a second for
// drift that only the first made visible, and one more.
const rounds = 3

// A Reconciliation is an Ensure in two parts. A pass calls Begin for all targets first
// and then Finish, so that late steps come after all changes. See Step.Late.
type Reconciliation struct {
	target   Planner
	options  Options
	res      Result
	outcomes []Outcome // of the last round
	late     []Step    // for Finish
}

// Begin observes, plans, runs all steps but the late ones, and observes again. It makes
// at most three rounds. It stops early if a round changed nothing, left only late
// steps, or failed. A Wait from Plan ends it with its Result filled.
//
// Once ctx has ended, Begin starts no further step. It still observes the result of the
// steps that ran, within the deadline of ctx.
func Begin(ctx context.Context, t Planner, o Options) *Reconciliation {
	v := &Reconciliation{target: t, options: o, res: Result{Target: t.ID()}}
	v.res.Before, v.res.Err = look(ctx, t)
	if v.res.Err != nil || v.res.Before.InSync() {
		return v
	}
	if o.Lock != nil && !o.DryRun {
		unlock, err := v.lock(ctx)
		if err != nil {
			v.res.Err = err
			return v
		}
		defer unlock()
		v.res.Before, v.res.Err = look(ctx, t)
		if v.res.Err != nil || v.res.Before.InSync() {
			return v
		}
	}
	for range rounds {
		if more := v.round(ctx); !more {
			break
		}
	}
	return v
}

// HasDeferred reports whether Finish has steps to run.
func (v *Reconciliation) HasDeferred() bool { return len(v.late) > 0 }

// Finish runs the late steps under the lock, observes the result and returns the Result
// of the whole run. It skips late steps whose field failed in Begin. Call it exactly
// once, even without late steps.
func (v *Reconciliation) Finish(ctx context.Context) Result {
	if !v.HasDeferred() {
		return v.res
	}
	if v.options.Lock != nil && ctx.Err() == nil {
		unlock, err := v.lock(ctx)
		if err != nil {
			v.res.Err = err
			return v.res
		}
		defer unlock()
	}
	late := resume(ctx, v.res.Last(), v.outcomes, v.late, v.options.Hook)
	v.judge(ctx, late)
	return v.res
}

// lock takes the lock and drops cached observations: another process may have changed
// the machine in the meantime.
func (v *Reconciliation) lock(ctx context.Context) (unlock func(), err error) {
	unlock, err = v.options.Lock(ctx)
	if err != nil {
		return nil, err
	}
	Forget(v.target)
	return unlock, nil
}

// round plans and runs once. It reports whether another round may help.
func (v *Reconciliation) round(ctx context.Context) (more bool) {
	before := v.res.Last()
	var steps []Step
	err := guard(func() (err error) {
		steps, err = v.target.Plan(ctx, before)
		return err
	})
	if err != nil {
		v.res.Err = err
		return false
	}
	if v.options.DryRun {
		v.res.Steps = rehearse(ctx, before, steps)
		v.res.Err = judgeRun(before, v.res.Steps)
		return false
	}
	v.outcomes = nil
	if late := filter(steps, true); len(late) > 0 {
		v.late = late
	}
	changed := v.judge(ctx, Run(ctx, before, filter(steps, false), v.options.Hook))
	return changed && len(failures(v.outcomes)) == 0 && !v.done() && !reflect.DeepEqual(before, v.res.Last())
}

// judge adds outcomes to the Result, observes again if a step ran, and reports whether
// anything changed.
func (v *Reconciliation) judge(ctx context.Context, outcomes []Outcome) (changed bool) {
	v.res.Steps = append(v.res.Steps, outcomes...)
	v.outcomes = append(v.outcomes, outcomes...)
	acted := false
	for _, o := range outcomes {
		changed = changed || o.Changed && !o.Undone
		acted = acted || o.Step.Do != nil && o.Refused == "" && !o.Skipped
	}
	v.res.Changed = v.res.Changed || changed
	if acted {
		// Observe the result even if the run was cancelled.
		again, cancel := finish(ctx)
		defer cancel()
		after, err := look(again, v.target)
		if err != nil {
			v.res.Err = join(append(failures(v.outcomes), fmt.Errorf("look again: %w", err)))
			return false
		}
		v.res.After = after
	}
	v.res.Err = judgeRun(v.res.Last(), v.outcomes)
	return changed
}

// done reports whether only late steps are left to do.
func (v *Reconciliation) done() bool {
	left := slices.DeleteFunc(slices.Clone(v.res.Last()), func(f Finding) bool {
		return slices.ContainsFunc(v.late, func(s Step) bool { return touches(s, f.Path) })
	})
	return left.InSync()
}

// filter returns the late steps, or the others.
func filter(steps []Step, late bool) []Step {
	return slices.DeleteFunc(slices.Clone(steps), func(s Step) bool { return s.Deferred != late })
}
