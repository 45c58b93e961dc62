package transaction

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// HasHealthChecks reports whether target has health checks that --skip-rollout has not turned off.
// Apply such a target on its own with Ensure, not in a batch with other targets.
func (t *Transaction) HasHealthChecks(target drift.Target) bool {
	// Avoid DocumentOf if possible. It reads files, which is too slow for hundreds of documents without a rollout.
	if document, ok := target.(interface{ HasRollout() bool }); ok && !document.HasRollout() {
		return false
	}

	return !t.SkipRollout && DocumentOf(target).HealthChecks != nil
}

// EngineOptions returns the drift.Options with which a command runs its targets under this transaction.
func (t *Transaction) EngineOptions() drift.Options {
	return drift.Options{DryRun: t.DryRun, Lock: t.Lock, Supervisor: t}
}

// Ensure reconciles one target of a command. If the target's document has health checks, the change is rolled back
// unless they pass. The caller must not hold the host lock.
func (t *Transaction) Ensure(ctx context.Context, target drift.Planner) drift.Result {
	if !t.HasHealthChecks(target) {
		return drift.Ensure(ctx, target, t.EngineOptions())
	}

	res := drift.Check(ctx, target)
	if res.Before == nil {
		return res
	}

	if res.Before.InSync() {
		options := t.EngineOptions()
		options.Hook = func(context.Context, int, drift.Step, *drift.Outcome) error {
			return errors.New("the host changed after Keel inspected it: run the command again")
		}

		return drift.Ensure(ctx, target, options) // the target may still have to update Keel's own records
	}

	a := &checkedApply{Transaction: t, target: target, change: t.changeOf(target)}

	res.Err = a.checkAllowed()

	switch {
	case res.Err != nil && !t.DryRun:
		return res
	case t.DryRun:
		planned := drift.Ensure(ctx, target, t.EngineOptions())
		planned.Err = errors.Join(planned.Err, res.Err)

		return planned
	default:
		return a.run(ctx, res)
	}
}

// A checkedApply applies a document under a watchdog, as an agent does in a rollout.
type checkedApply struct {
	*Transaction
	target drift.Planner
	change *change

	checks []health.Check
	listed []string // the units that must stay up, if they run before or after the change
}

func (a *checkedApply) checkAllowed() error {
	switch spec := a.change.HealthChecks; {
	case spec.Paused:
		return errors.New("the change is blocked by spec.rollout.paused: remove that field, or use --skip-rollout")
	case spec.Drains && Live(a.env, &a.tree.View):
		return report.Invalid(errors.New("spec.rollout.disruption: draining needs a cluster: remove the field, or use --skip-rollout"))
	default:
		return nil
	}
}

func (a *checkedApply) run(ctx context.Context, res drift.Result) drift.Result {
	unlock, err := a.env.Lock(ctx, a.tree, watchdog.ApplyLockHolder)
	if err != nil {
		res.Err = err
		return res
	}
	defer unlock()

	drift.Forget(a.target)

	res.Err = a.prepare(ctx)
	if res.Err != nil {
		return res
	}
	defer a.watchWith(nil)

	res = a.apply(ctx)

	cause := res.Err
	if cause == nil || handler.OnlyNeedsReboot(res) {
		cause = a.verify(ctx)
	}

	if a.change.Watchdog == watchdog.Apply {
		a.change.Watchdog = ""
	}

	if cause == nil {
		return res
	}

	res.Err = a.abortAndRollBack(context.WithoutCancel(ctx), unlock, cause)
	a.change.Error = report.OneLine(res.Err)
	drift.Forget(a.target)

	if a.change.Result == history.RolledBack {
		res.MarkUndone()
	}

	return res
}

// prepare finds out which health checks and units must work after the change, and starts the watchdog that rolls the
// change back if they do not.
func (a *checkedApply) prepare(ctx context.Context) (err error) {
	if err := a.CheckIdle(); err != nil {
		return err
	}

	c := a.change
	spec := c.HealthChecks
	c.withChecks = true

	if !Live(a.env, &a.tree.View) {
		spec.MinReady = 0
		spec.Checks = nil

		return nil // an image runs no health checks, but a failed change is still rolled back
	}

	if !Booted(&a.tree.View) {
		return errors.New("the rollback watchdog needs systemd: remove spec.rollout, or use --skip-rollout")
	}

	a.takeBaseline(ctx)
	a.listed = spec.Required

	spec.Required, err = health.ActiveUnits(ctx, a.env.Run, a.listed)
	if err != nil {
		return err
	}

	w := watchdog.Open(a.tree, a.env, watchdog.Apply)
	update := watchdog.Update{
		UnhealthyTimeout: spec.UnhealthyTimeout,
		Deadline:         spec.Deadline,
		Units:            c.Units,
		Window:           c.Verifier().Window,
		Sensitive:        c.HidesOutput(),
	}

	if err := arm(ctx, w, update); err != nil {
		return fmt.Errorf("nothing was changed, because the rollback watchdog could not be set up: %w", err)
	}

	a.watchWith(w)

	if c.Watchdog == "" {
		c.Watchdog = watchdog.Apply
	}

	return nil
}

// takeBaseline runs the health check scripts before the change, and drops those that already fail,
// so that the change is not blamed for them.
func (a *checkedApply) takeBaseline(ctx context.Context) {
	spec := a.change.HealthChecks
	scripts := health.Scripts(a.env.Run, spec.Checks, a.change.HidesOutput())

	before := health.TakeBaseline(ctx, scripts, nil, a.env.Log.With("target", a.change.Name))
	if len(before.Skipped) > 0 {
		a.env.Note(a.change.Name, "skipped checks that failed before the change: "+strings.Join(before.Skipped, ", "))
	}

	a.checks = before.Select(scripts)
	// The history stores only the scripts that pass now, because they must also pass after an undo.
	spec.Checks = before.PassedScripts(spec.Checks)
}

// interrupted returns an error if the change must stop, because ctx is done or the watchdog has aborted the change.
func (a *checkedApply) interrupted(ctx context.Context) error {
	if a.Watchdog == nil || ctx.Err() != nil {
		return ctx.Err()
	}

	phase, err := a.Watchdog.Check(ctx)
	if err == nil && phase != watchdog.Pending {
		return errors.New("the change was aborted")
	}

	return err
}

func (a *checkedApply) pause(ctx context.Context) error {
	_ = wait.Sleep(ctx, health.Interval) // interrupted checks ctx
	return a.interrupted(ctx)
}

// apply changes the host while the checks run in the background.
func (a *checkedApply) apply(ctx context.Context) drift.Result {
	if w := a.Watchdog; w != nil {
		stop := every(ctx, health.Interval, func(ctx context.Context) {
			_, _ = health.Probe(ctx, w, a.checks, false) // Probe passes the result to the watchdog
		})
		defer stop()
	}

	options := drift.Options{
		Supervisor: a.Transaction,
		Hook:       func(context.Context, int, drift.Step, *drift.Outcome) error { return a.interrupted(ctx) },
	}

	for {
		res := drift.Ensure(ctx, a.target, options)

		mustWait := errors.As(res.Err, new(*drift.Wait)) && a.Watchdog != nil // its deadline ends the waiting
		if !mustWait || a.pause(ctx) != nil {
			return res
		}

		drift.Forget(a.target)
	}
}

// verify waits until the change has passed its health checks, and commits it.
func (a *checkedApply) verify(ctx context.Context) error {
	if a.Watchdog == nil {
		return nil
	}

	spec := a.change.HealthChecks

	units, err := health.ActiveUnits(ctx, a.env.Run, a.listed)
	if err != nil {
		return err
	}

	checks := health.Units(a.env.Run, slices.Concat(units, spec.Required), a.change.Verifier())
	checks = append(checks, a.checks...)

	if len(checks) > 0 {
		a.env.Log.Info("checking the change", "target", a.change.Name, "for", spec.MinReady)

		defer wait.Announce(ctx, fmt.Sprintf("the health checks of %s, which must pass for %s", a.change.Name, spec.MinReady))()

		watch := health.Watch{Watchdog: a.Watchdog, MinReady: spec.MinReady, Now: a.env.Now, Pause: a.pause}
		if err := watch.Until(ctx, checks); err != nil {
			return err
		}
	}

	if err := a.Watchdog.Commit(); err != nil {
		return err
	}

	if err := disarm(ctx, a.Watchdog); err != nil {
		a.env.Note(a.change.Name, "failed to remove the watchdog: "+report.OneLine(err))
	}

	return nil
}

// abortAndRollBack rolls the change back, and returns the error to report. The unlock argument is the function that
// releases the host lock.
func (a *checkedApply) abortAndRollBack(ctx context.Context, unlock func(), cause error) error {
	c := a.change

	switch {
	case len(c.described) == 0 && a.Watchdog != nil:
		return errors.Join(cause, disarm(ctx, a.Watchdog))
	case len(c.described) == 0, c.Result == history.RolledBack, c.Result == history.PartlyUndone:
		return cause
	case a.Watchdog == nil:
		_, err := a.rollBack(ctx, c, nil, cause)
		return err
	}

	defer wait.Announce(ctx, "the rollback of "+c.Name)()

	unlock()
	a.guard.forget()

	c.Result = history.PartlyUndone

	result, err := abort(ctx, a.Watchdog, health.Describe(cause))
	if err != nil {
		return fmt.Errorf("rollback incomplete (%w) after: %w", err, cause)
	}

	c.NoteRollback(result.InHistory(), strings.Join(result.Problems, "; "))

	return errors.New(result.String())
}
