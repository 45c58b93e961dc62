package drift

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/tlspu/keel/core/wait"
)

// maxRounds is the maximum number of plans in a Reconciliation: the first, a second for
// drift that only the first made visible, and one more.
const maxRounds = 3

// A Reconciliation is a run of one target that does the work of Ensure in two phases, Begin and Finish. A pass calls
// Begin for all targets and then Finish for all, so that deferred steps run after every change. See Step.Deferred.
type Reconciliation struct {
	target     Planner
	options    Options
	res        Result
	outcomes   []Outcome // of the last round
	deferred   []Step    // for RunDeferred
	unverified []Outcome // of the deferred steps, for Finish
}

// Begin observes, plans, runs all steps but the deferred ones, and observes again. It makes
// at most three rounds. It stops early if a round changed nothing, left only deferred steps,
// or failed. A Wait from Plan ends it with its Result filled.
//
// Once ctx is done, Begin starts no further step. It still observes the result of the
// steps that ran, within the deadline of ctx.
func Begin(ctx context.Context, t Planner, o Options) *Reconciliation {
	v := &Reconciliation{target: t, options: o, res: Result{Target: t.ID()}}
	v.res.Before, v.res.Err = observe(ctx, t)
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

		v.res.Before, v.res.Err = observe(ctx, t)
		if v.res.Err != nil || v.res.Before.InSync() {
			return v
		}
	}

	v.supervised(ctx, func() {
		for range maxRounds {
			if more := v.round(ctx); !more {
				break
			}
		}
	})

	return v
}

// HasDeferred reports whether Finish has steps to run.
func (v *Reconciliation) HasDeferred() bool { return len(v.deferred) > 0 }

// RunDeferred runs the deferred steps, except those whose field failed in Begin. Further
// calls do nothing.
func (v *Reconciliation) RunDeferred(ctx context.Context) {
	if !v.HasDeferred() {
		return
	}

	if v.options.DryRun {
		v.dryRun(ctx, true)
		v.deferred = nil

		return
	}

	v.locked(ctx, func() {
		outcomes := resume(ctx, v.res.Last(), v.outcomes, v.deferred, v.options.Hook)
		if slices.ContainsFunc(outcomes, needsVerify) {
			v.unverified = outcomes
		} else {
			v.record(ctx, outcomes)
		}
	})

	v.deferred = nil
}

// Finish runs and verifies the deferred steps, and returns the Result of the whole run. Call
// it exactly once, even without deferred steps.
func (v *Reconciliation) Finish(ctx context.Context) Result {
	v.RunDeferred(ctx)
	v.verify(ctx)
	v.keepBooks(ctx)

	if v.options.Supervisor != nil {
		v.res.Err = v.options.Supervisor.Conclude(v.target, v.res.Err)
	}

	return v.res
}

// keepBooks updates the records of a Bookkeeper.
func (v *Reconciliation) keepBooks(ctx context.Context) {
	keeper, ok := v.target.(Bookkeeper)
	if !ok || v.res.Err != nil || v.options.DryRun || ctx.Err() != nil {
		return
	}

	if update := keeper.Bookkeeping(ctx); update != nil {
		v.locked(ctx, func() {
			v.res.Err = recoverPanic(func() error { return update(ctx) })
		})
	}
}

// verify confirms the effects of the deferred steps.
func (v *Reconciliation) verify(ctx context.Context) {
	if v.unverified == nil {
		return
	}

	ctx, cancel := withoutCancel(ctx) // Verify is part of a step that has started
	defer cancel()

	v.locked(ctx, func() {
		for i, o := range v.unverified {
			if needsVerify(o) {
				done := wait.Announce(ctx, o.Step.Text+": checking that it stays up")
				o.Err = recoverPanic(func() error { return o.Step.Verify(ctx) })
				done()

				o.Changed = o.Changed && o.Err == nil
				v.unverified[i] = o
			}
		}

		v.record(ctx, v.unverified)
	})
}

func needsVerify(o Outcome) bool {
	return o.Step.Verify != nil && !o.Skipped && !o.Failed()
}

// locked calls f under the lock. A cancelled run starts no step, so it needs no lock.
func (v *Reconciliation) locked(ctx context.Context, f func()) {
	if v.options.Lock != nil && ctx.Err() == nil {
		unlock, err := v.lock(ctx)
		if err != nil {
			v.res.Err = err
			return
		}
		defer unlock()
	}

	v.supervised(ctx, f)
}

// supervised calls f, and ends the run if the Supervisor objects to what it did.
func (v *Reconciliation) supervised(ctx context.Context, f func()) {
	if v.options.Supervisor == nil || v.options.DryRun {
		f()
		return
	}

	reverted, err := v.options.Supervisor.Supervise(ctx, v.target, func() error {
		f()
		return join(failures(v.outcomes))
	})
	if err == nil {
		return
	}

	v.res.Err = err
	v.deferred = nil
	v.unverified = nil

	if reverted {
		Forget(v.target)
		v.res.MarkUndone()
	}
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

	err := recoverPanic(func() (err error) {
		steps, err = v.target.Plan(ctx, before)
		if err != nil || v.options.Supervisor == nil || !Acts(steps) {
			return err
		}

		return v.options.Supervisor.Admit(ctx, v.target, steps)
	})
	if err != nil {
		v.res.Err = err
		return false
	}

	if v.options.DryRun {
		v.res.Steps = planned(before, steps)
		v.deferred = slices.DeleteFunc(filter(steps, true), func(s Step) bool { return s.DryRun == nil })
		v.dryRun(ctx, false)

		return false
	}

	v.outcomes = nil

	if deferred := filter(steps, true); len(deferred) > 0 {
		v.deferred = deferred
	}

	immediate := filter(steps, false)
	outcomes := Run(ctx, before, immediate, v.options.Hook)

	changed := v.record(ctx, outcomes)
	if !changed || len(failures(v.outcomes)) > 0 || v.done() {
		return false
	}

	return !reflect.DeepEqual(before, v.res.Last())
}

// dryRun asks the deferred steps, or the others, whether they would fail. It keeps the order of the real run, because
// another target may provide what a deferred step needs.
func (v *Reconciliation) dryRun(ctx context.Context, deferred bool) {
	for i, o := range v.res.Steps {
		if o.Step.Deferred != deferred || o.Step.DryRun == nil || o.Failed() {
			continue
		}

		if err := recoverPanic(func() error { return o.Step.DryRun(ctx) }); err != nil {
			v.res.Steps[i].Refused = err.Error()
		}
	}

	v.res.Err = runError(v.res.Before, v.res.Steps)
}

// record adds outcomes to the Result, observes again if a step ran, and reports whether
// anything changed.
func (v *Reconciliation) record(ctx context.Context, outcomes []Outcome) (changed bool) {
	v.res.Steps = append(v.res.Steps, outcomes...)
	v.outcomes = append(v.outcomes, outcomes...)

	acted := false
	for _, o := range outcomes {
		changed = changed || (o.Changed && !o.Undone)

		ran := o.Step.Do != nil && o.Refused == "" && !o.Skipped
		acted = acted || ran
	}

	v.res.Changed = v.res.Changed || changed

	if acted {
		// Observe the result even if the run was cancelled.
		again, cancel := withoutCancel(ctx)
		defer cancel()

		after, err := observe(again, v.target)
		if err != nil {
			v.res.Err = join(append(failures(v.outcomes), fmt.Errorf("verify the change: %w", err)))
			return false
		}

		v.res.After = after
	}

	v.res.Err = runError(v.res.Last(), v.outcomes)
	return changed
}

// done reports whether only deferred steps are left to do.
func (v *Reconciliation) done() bool {
	left := slices.DeleteFunc(slices.Clone(v.res.Last()), func(f Finding) bool {
		return slices.ContainsFunc(v.deferred, func(s Step) bool { return touches(s, f.Path) })
	})

	return left.InSync()
}

// filter returns the deferred steps, or the others.
func filter(steps []Step, deferred bool) []Step {
	return slices.DeleteFunc(slices.Clone(steps), func(s Step) bool { return s.Deferred != deferred })
}
