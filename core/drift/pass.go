package drift

import (
	"context"
	"iter"
)

// A PassRun is the run of one target in a pass, which is a batch of targets that run together. A pass calls Begin for
// all its targets, then RunDeferred for all, and then Finish for all. That way one restart serves the changes of
// several targets, and the waits in which they verify their restarts overlap.
//
// The run itself is a coroutine: it pauses in Reconciliation.AwaitPass, and never runs at the same time as its caller.
type PassRun struct {
	resume func(context.Context)
	pauses int
	result *Result // nil until the run has ended
}

// Begin starts to reconcile a target as Ensure does. It returns when only the deferred steps are left, such as
// restarts, which wait until the other targets have made their changes.
func Begin(ctx context.Context, t Planner, o Options) *PassRun {
	r := start(ctx, t, o)

	// Most runs find no drift, and so never pause. A coroutine would add half to their cost.
	if r.res.Before.InSync() {
		return &PassRun{result: new(r.complete(ctx))}
	}

	p := new(PassRun)
	next, _ := iter.Pull(func(yield func(struct{}) bool) { // Finish runs the coroutine to its end
		r.yield = func() context.Context {
			p.pauses++
			yield(struct{}{})

			return ctx
		}

		p.result = new(r.complete(ctx))
	})

	p.resume = func(current context.Context) {
		ctx = current
		next()
	}

	p.resume(ctx)

	return p
}

// HasDeferred reports whether the run is paused before its deferred steps, and waits for RunDeferred.
func (p *PassRun) HasDeferred() bool { return p.result == nil && p.pauses == 1 }

// RunDeferred runs the deferred steps. It skips a step if an earlier step with the same Step.Field has failed. Further
// calls do nothing.
func (p *PassRun) RunDeferred(ctx context.Context) {
	if p.HasDeferred() {
		p.resume(ctx)
	}
}

// Finish completes the run and returns its Result. Call it even if the run has no deferred steps.
func (p *PassRun) Finish(ctx context.Context) Result {
	for p.result == nil {
		p.resume(ctx)
	}

	return *p.result
}
