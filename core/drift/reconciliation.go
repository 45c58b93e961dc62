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
	r := &Reconciliation{target: t, options: o, res: Result{Target: t.ID()}}
	r.res.Before, r.res.Err = observe(ctx, t)
	if r.res.Err != nil || r.res.Before.InSync() {
		return r
	}

	if o.Lock != nil && !o.DryRun {
		unlock, err := r.lock(ctx)
		if err != nil {
			r.res.Err = err
			return r
		}
		defer unlock()

		r.res.Before, r.res.Err = observe(ctx, t)
		if r.res.Err != nil || r.res.Before.InSync() {
			return r
		}
	}

	r.supervised(ctx, func() {
		for range maxRounds {
			if more := r.round(ctx); !more {
				break
			}
		}
	})

	return r
}

// HasDeferred reports whether Finish has steps to run.
func (r *Reconciliation) HasDeferred() bool { return len(r.deferred) > 0 }

// RunDeferred runs the deferred steps, except those whose field failed in Begin. Further
// calls do nothing.
func (r *Reconciliation) RunDeferred(ctx context.Context) {
	if !r.HasDeferred() {
		return
	}

	if r.options.DryRun {
		r.dryRun(ctx, true)
		r.deferred = nil

		return
	}

	r.locked(ctx, func() {
		outcomes := resume(ctx, r.res.Last(), r.outcomes, r.deferred, r.options.Hook)
		if slices.ContainsFunc(outcomes, needsVerify) {
			r.unverified = outcomes
		} else {
			r.record(ctx, outcomes)
		}
	})

	r.deferred = nil
}

// Finish runs and verifies the deferred steps, and returns the Result of the whole run. Call
// it exactly once, even without deferred steps.
func (r *Reconciliation) Finish(ctx context.Context) Result {
	r.RunDeferred(ctx)
	r.verify(ctx)
	r.keepBooks(ctx)

	if r.options.Supervisor != nil {
		r.res.Err = r.options.Supervisor.Conclude(r.target, r.res.Err)
	}

	return r.res
}

// keepBooks updates the records of a Bookkeeper.
func (r *Reconciliation) keepBooks(ctx context.Context) {
	keeper, ok := r.target.(Bookkeeper)
	if !ok || r.res.Err != nil || r.options.DryRun || ctx.Err() != nil {
		return
	}

	if update := keeper.Bookkeeping(ctx); update != nil {
		r.locked(ctx, func() {
			r.res.Err = recoverPanic(func() error { return update(ctx) })
		})
	}
}

// verify confirms the effects of the deferred steps.
func (r *Reconciliation) verify(ctx context.Context) {
	if r.unverified == nil {
		return
	}

	ctx, cancel := withoutCancel(ctx) // Verify is part of a step that has started
	defer cancel()

	r.locked(ctx, func() {
		for i, o := range r.unverified {
			if needsVerify(o) {
				done := wait.Announce(ctx, o.Step.Text+": checking that it stays up")
				o.Err = recoverPanic(func() error { return o.Step.Verify(ctx) })
				done()

				o.Changed = o.Changed && o.Err == nil
				r.unverified[i] = o
			}
		}

		r.record(ctx, r.unverified)
	})
}

func needsVerify(o Outcome) bool {
	return o.Step.Verify != nil && !o.Skipped && !o.Failed()
}

// locked calls f under the lock. A cancelled run starts no step, so it needs no lock.
func (r *Reconciliation) locked(ctx context.Context, f func()) {
	if r.options.Lock != nil && ctx.Err() == nil {
		unlock, err := r.lock(ctx)
		if err != nil {
			r.res.Err = err
			return
		}
		defer unlock()
	}

	r.supervised(ctx, f)
}

// supervised calls f, and ends the run if the Supervisor objects to what it did.
func (r *Reconciliation) supervised(ctx context.Context, f func()) {
	if r.options.Supervisor == nil || r.options.DryRun {
		f()
		return
	}

	reverted, err := r.options.Supervisor.Supervise(ctx, r.target, func() error {
		f()
		return join(failures(r.outcomes))
	})
	if err == nil {
		return
	}

	r.res.Err = err
	r.deferred = nil
	r.unverified = nil

	if reverted {
		Forget(r.target)
		r.res.MarkUndone()
	}
}

// lock takes the lock and drops cached observations: another process may have changed
// the machine in the meantime.
func (r *Reconciliation) lock(ctx context.Context) (unlock func(), err error) {
	unlock, err = r.options.Lock(ctx)
	if err != nil {
		return nil, err
	}

	Forget(r.target)
	return unlock, nil
}

// round plans and runs once. It reports whether another round may help.
func (r *Reconciliation) round(ctx context.Context) (more bool) {
	before := r.res.Last()
	var steps []Step

	err := recoverPanic(func() (err error) {
		steps, err = r.target.Plan(ctx, before)
		if err != nil || r.options.Supervisor == nil || !Acts(steps) {
			return err
		}

		return r.options.Supervisor.Admit(ctx, r.target, steps)
	})
	if err != nil {
		r.res.Err = err
		return false
	}

	if r.options.DryRun {
		r.res.Steps = planned(before, steps)
		r.deferred = slices.DeleteFunc(filter(steps, true), func(s Step) bool { return s.DryRun == nil })
		r.dryRun(ctx, false)

		return false
	}

	r.outcomes = nil

	if deferred := filter(steps, true); len(deferred) > 0 {
		r.deferred = deferred
	}

	immediate := filter(steps, false)
	outcomes := Run(ctx, before, immediate, r.options.Hook)

	changed := r.record(ctx, outcomes)
	if !changed || len(failures(r.outcomes)) > 0 || r.done() {
		return false
	}

	return !reflect.DeepEqual(before, r.res.Last())
}

// dryRun asks the deferred steps, or the others, whether they would fail. It keeps the order of the real run, because
// another target may provide what a deferred step needs.
func (r *Reconciliation) dryRun(ctx context.Context, deferred bool) {
	for i, o := range r.res.Steps {
		if o.Step.Deferred != deferred || o.Step.DryRun == nil || o.Failed() {
			continue
		}

		if err := recoverPanic(func() error { return o.Step.DryRun(ctx) }); err != nil {
			r.res.Steps[i].Refused = err.Error()
		}
	}

	r.res.Err = runError(r.res.Before, r.res.Steps)
}

// record adds outcomes to the Result, observes again if a step ran, and reports whether
// anything changed.
func (r *Reconciliation) record(ctx context.Context, outcomes []Outcome) (changed bool) {
	r.res.Steps = append(r.res.Steps, outcomes...)
	r.outcomes = append(r.outcomes, outcomes...)

	acted := false
	for _, o := range outcomes {
		changed = changed || (o.Changed && !o.Undone)

		ran := o.Step.Do != nil && o.Refused == "" && !o.Skipped
		acted = acted || ran
	}

	r.res.Changed = r.res.Changed || changed

	if acted {
		// Observe the result even if the run was cancelled.
		again, cancel := withoutCancel(ctx)
		defer cancel()

		after, err := observe(again, r.target)
		if err != nil {
			r.res.Err = join(append(failures(r.outcomes), fmt.Errorf("verify the change: %w", err)))
			return false
		}

		r.res.After = after
	}

	r.res.Err = runError(r.res.Last(), r.outcomes)
	return changed
}

// done reports whether only deferred steps are left to do.
func (r *Reconciliation) done() bool {
	left := slices.DeleteFunc(slices.Clone(r.res.Last()), func(f Finding) bool {
		return slices.ContainsFunc(r.deferred, func(s Step) bool { return touches(s, f.Path) })
	})

	return left.InSync()
}

// filter returns the deferred steps, or the others.
func filter(steps []Step, deferred bool) []Step {
	return slices.DeleteFunc(slices.Clone(steps), func(s Step) bool { return s.Deferred != deferred })
}
