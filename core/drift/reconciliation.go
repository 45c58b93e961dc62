package drift

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/tlspu/keel/core/wait"
)

// maxRounds is the maximum number of plans in a Reconciliation. A second plan corrects drift that only became visible
// through the first, and the third is a spare.
const maxRounds = 3

// A Reconciler is a Planner with several resources that controls the order of its own run, as a NodeConfig does. Ensure
// and a Loop call Reconcile instead of running the steps from Plan. Those steps then only serve to show what a run
// would do, as in keel diff.
type Reconciler interface {
	Planner
	// Reconcile performs the whole run and returns its error.
	Reconcile(ctx context.Context, r *Reconciliation) error
	// HasOutdatedRecords reports whether Reconcile has work to do even without drift, because Keel's own records
	// about the target are out of date.
	HasOutdatedRecords(ctx context.Context) bool
}

// A Reconciliation is one run of a target in progress. Its methods take the lock, inform the Supervisor and collect the
// Result. Ensure calls them in the usual order, and a Reconciler calls them in an order of its own.
//
// A failed step does not make a method return an error, because the remaining steps still have to be listed as skipped.
// Verify reports all failures at the end.
type Reconciliation struct {
	target  Planner
	options Options
	res     Result
	// yield waits for the other targets of a pass, and returns the context in which to continue. It is nil outside a
	// pass.
	yield func() context.Context

	outcomes []Outcome // of the steps since the latest plan was admitted
	recorded int       // how many of the outcomes are in res
	failed   []string  // the Step.Field of each step that has failed
	deferred []Step
	waits    bool   // the run has work left for the end of the pass
	watched  []Path // see Watch
	excused  []Path // see Excuse
}

// IsDryRun reports whether the run must call Preview instead of Change.
func (r *Reconciliation) IsDryRun() bool { return r.options.DryRun }

// Observed returns the result of the observation with which every run begins.
func (r *Reconciliation) Observed() (found Report, err error) { return r.res.Before, r.res.Err }

// Change takes the lock, observes the target again, and calls the apply callback if there is still drift. The callback
// makes a plan, and passes its steps to Admit and then to Do. If the steps succeed but uncover more drift, Change calls
// the callback again, at most three times in all.
//
// Change returns an error only if the run must end at once, for example because the Supervisor has rolled it back.
func (r *Reconciliation) Change(ctx context.Context, apply func(found Report) error) error {
	return r.Locked(ctx, func() {
		if r.options.Lock != nil {
			r.res.Before, r.res.Err = observe(ctx, r.target)
		}

		if r.res.Err != nil || r.res.Before.InSync() {
			return
		}

		for range maxRounds {
			if more := r.round(ctx, apply); !more {
				break
			}
		}
	})
}

// round calls the apply callback once, to plan and run steps. It reports whether another call may help, because the
// steps succeeded and changed the target but left drift.
func (r *Reconciliation) round(ctx context.Context, apply func(Report) error) (more bool) {
	before := r.res.Last()

	if err := recoverPanic(func() error { return apply(before) }); err != nil {
		r.res.Err = err
		return false
	}

	if changed := r.record(ctx, false); !changed || len(failures(r.outcomes)) > 0 {
		return false
	}

	later := slices.Clone(r.watched)
	for _, step := range r.deferred {
		later = append(later, step.Writes...)
	}

	return !r.res.Last().without(later).InSync() && !reflect.DeepEqual(before, r.res.Last())
}

// plan asks the target for its steps, and passes them to Admit. It returns an error if the Supervisor refuses them.
func (r *Reconciliation) plan(ctx context.Context, found Report) ([]Step, error) {
	steps, err := r.target.Plan(ctx, found)
	if err != nil {
		return nil, err
	}

	return steps, r.Admit(ctx, steps)
}

// Admit asks the Supervisor to accept a plan, and returns the Supervisor's error if it refuses. If the plan is
// accepted, Admit stores its deferred steps for RunDeferred.
func (r *Reconciliation) Admit(ctx context.Context, steps []Step) error {
	if r.options.Supervisor != nil && Acts(steps) {
		if err := r.options.Supervisor.Admit(ctx, r.target, steps); err != nil {
			return err
		}
	}

	r.outcomes = nil
	r.recorded = 0

	if deferred := filter(steps, true); len(deferred) > 0 {
		r.deferred = deferred
		r.waits = true
	}

	return nil
}

// Do runs the steps in order, except for the deferred ones. After a step has failed, Do skips all steps with the same
// Field, also in later calls.
func (r *Reconciliation) Do(ctx context.Context, steps ...Step) { r.run(ctx, filter(steps, false)) }

// Watch makes Verify observe the target once more at the end of the pass, because another target may still change the
// given fields. Until then, drift in these fields does not make Change plan again.
func (r *Reconciliation) Watch(fields ...Path) {
	r.watched = append(r.watched, fields...)
	r.waits = true
}

// Excuse keeps Verify from reporting the remaining drift of a field. The caller reports the cause instead.
func (r *Reconciliation) Excuse(field Path) { r.excused = append(r.excused, field) }

// AwaitPass pauses the run until the other targets that run in the same batch (pass) have reached the same point, and
// returns the context in which to continue. It returns at once outside a pass, or if the run has no deferred steps and
// has not called Watch. The caller must not hold the lock.
func (r *Reconciliation) AwaitPass(ctx context.Context) context.Context {
	if !r.waits || r.yield == nil {
		return ctx
	}

	return r.yield()
}

// RunDeferred takes the lock and runs the steps that waited for the other targets' changes, such as restarts. Like
// Change, it returns an error only if the run must end at once.
func (r *Reconciliation) RunDeferred(ctx context.Context) error {
	if len(r.deferred) == 0 {
		return nil
	}

	return r.Locked(ctx, func() {
		r.run(ctx, r.deferred)

		if !slices.ContainsFunc(r.outcomes[r.recorded:], needsVerify) {
			r.record(ctx, false)
		}
	})
}

// Verify confirms the effects of the deferred steps under the lock, and returns the error of the whole run: the
// failed steps, and the drift that remains.
func (r *Reconciliation) Verify(ctx context.Context) error {
	isWatching := len(r.watched) > 0 && len(failures(r.outcomes)) == 0 && ctx.Err() == nil
	if r.recorded == len(r.outcomes) && !isWatching {
		return r.res.Err
	}

	ctx, cancel := withoutCancel(ctx) // Step.Verify is part of a step that has started
	defer cancel()

	err := r.Locked(ctx, func() {
		for i := r.recorded; i < len(r.outcomes); i++ {
			if o := &r.outcomes[i]; needsVerify(*o) {
				done := wait.Announce(ctx, o.Step.Text+": checking that it stays up")
				o.verify(ctx)
				done()
			}
		}

		r.record(ctx, true)
	})

	return cmp.Or(err, r.res.Err)
}

// Preview performs a dry run for the drift that was found. It lists the steps of the target's plan in the Result, and
// calls Step.DryRun to find out whether each would fail. As in a real run, the deferred steps are tried at the end of
// the pass, because another target may provide what they need.
func (r *Reconciliation) Preview(ctx context.Context, found Report) error {
	steps, err := r.plan(ctx, found)
	if err != nil {
		return err
	}

	r.res.Steps = make([]Outcome, len(steps))

	for i, step := range steps {
		if step.Detail != "" {
			step.Text += ": " + step.Detail
		}

		o := Outcome{Step: step, Skipped: true}
		o.check(found)
		r.res.Steps[i] = o
	}

	try := func(ctx context.Context, deferred bool) {
		for i, o := range r.res.Steps {
			if o.Step.Deferred != deferred || o.Step.DryRun == nil || o.Failed() {
				continue
			}

			if err := recoverPanic(func() error { return o.Step.DryRun(ctx) }); err != nil {
				r.res.Steps[i].Refused = err.Error()
			}
		}
	}

	r.waits = slices.ContainsFunc(r.deferred, func(s Step) bool { return s.DryRun != nil })

	try(ctx, false)
	try(r.AwaitPass(ctx), true)

	return runError(found, r.res.Steps)
}

// Locked takes the lock, and runs the given function under the Supervisor, which may roll its changes back. Like
// Change, Locked returns an error only if the run must end at once.
func (r *Reconciliation) Locked(ctx context.Context, part func()) error {
	onlySkips := r.waits && ctx.Err() != nil // a cancelled run only lists its deferred steps as not started

	if r.options.Lock != nil && !onlySkips {
		unlock, err := r.options.Lock(ctx)
		if err != nil {
			return err
		}
		defer unlock()

		Forget(r.target) // another process may have changed the machine in the meantime
	}

	if r.options.Supervisor == nil {
		part()
		return nil
	}

	reverted, err := r.options.Supervisor.Supervise(ctx, r.target, func() error {
		part()
		return join(failures(r.outcomes))
	})
	if err != nil && reverted {
		Forget(r.target)
		r.res.MarkUndone()
	}

	return err
}

// record adds the new outcomes to the Result, and reports whether any of them changed something. If a step ran or
// mustObserve is set, record observes the target again, even if the run was cancelled.
func (r *Reconciliation) record(ctx context.Context, mustObserve bool) (changed bool) {
	for _, o := range r.outcomes[r.recorded:] {
		ran := o.Step.Do != nil && o.Refused == "" && !o.Skipped
		mustObserve = mustObserve || ran
		changed = changed || (o.Changed && !o.Undone)
	}

	r.res.Steps = append(r.res.Steps, r.outcomes[r.recorded:]...)
	r.res.Changed = r.res.Changed || changed
	r.recorded = len(r.outcomes)

	if mustObserve {
		ctx, cancel := withoutCancel(ctx)
		defer cancel()

		after, err := observe(ctx, r.target)
		if err != nil {
			r.res.Err = join(append(failures(r.outcomes), fmt.Errorf("verify the change: %w", err)))
			return false
		}

		r.res.After = after
	}

	r.res.Err = runError(r.res.Last().without(r.excused), r.outcomes)
	return changed
}

// filter returns either the deferred steps or the other steps, as the flag says.
func filter(steps []Step, deferred bool) []Step {
	return slices.DeleteFunc(slices.Clone(steps), func(s Step) bool { return s.Deferred != deferred })
}
