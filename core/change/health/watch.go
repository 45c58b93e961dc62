package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// A Watchdog receives the results of the health checks, and rolls a change back unless they pass in time.
type Watchdog interface {
	Heartbeat(ctx context.Context, failure error) error
}

// Probe runs the health checks once, and sends the result to the watchdog w. confirmed is true if
// all checks passed. failure is the most serious failure (see IsDecisive), or else the error from
// notifying w. A check that cannot tell yet (ErrUnconfirmed) has neither passed nor failed.
func Probe(ctx context.Context, w Watchdog, checks []Check, applied bool) (confirmed bool, failure error) {
	errs := RunAll(ctx, checks, applied)
	for _, err := range errs {
		outranks := failure == nil || (IsDecisive(err) && !IsDecisive(failure))
		if outranks && !errors.Is(err, ErrUnconfirmed) {
			failure = err
		}
	}

	reported := failure
	if failure != nil && !IsDecisive(failure) && isRestarting(checks) {
		reported = nil
	}

	heartbeatErr := w.Heartbeat(ctx, reported)
	return errors.Join(errs...) == nil, cmp.Or(failure, heartbeatErr)
}

func isRestarting(checks []Check) bool {
	return slices.ContainsFunc(checks, func(c Check) bool { return c.Restarting != nil && c.Restarting() })
}

// A Watch repeats the health checks after a change, until they have passed without a break for MinReady.
type Watch struct {
	Watchdog Watchdog
	MinReady time.Duration
	Now      func() time.Time
	// Pause waits for the next round. It must fail once the watchdog has aborted the change.
	Pause func(context.Context) error
}

// Until repeats the checks, and returns nil once all of them have passed without a break for the duration w.MinReady.
// It returns an error after a failure that requires an immediate rollback (see IsDecisive), or if Pause fails.
func (w Watch) Until(ctx context.Context, checks []Check) error {
	var healthySince time.Time

	for {
		now := w.Now()
		confirmed, failure := Probe(ctx, w.Watchdog, checks, true)

		switch {
		case IsDecisive(failure):
			return failure
		case failure != nil:
			healthySince = time.Time{}
		case healthySince.IsZero():
			healthySince = now
		}

		if failure == nil && confirmed && now.Sub(healthySince) >= w.MinReady {
			return nil
		}

		if err := w.Pause(ctx); err != nil {
			return err
		}
	}
}

// AwaitRecovery repeats the health checks after a rollback until they pass, and calls progress
// before each round. After one minute, or after limit if that is shorter, it returns the last
// failure. The wait is extended for as long as a check reports that an expected restart is under
// way.
func AwaitRecovery(
	ctx context.Context,
	checks []Check,
	limit time.Duration,
	now func() time.Time,
	progress func(context.Context),
) error {
	deadline := now().Add(min(recoveryTimeout, limit))

	for {
		progress(ctx)

		err := FirstFailure(ctx, checks)
		if err != nil && isRestarting(checks) {
			deadline = now().Add(min(recoveryTimeout, limit))
		}

		if err == nil || ctx.Err() != nil || now().After(deadline) {
			return err
		}

		_ = wait.Sleep(ctx, Interval) // the next round checks ctx
	}
}

// AwaitDocuments repeats the health checks that passed before the documents were changed, after those changes were
// undone or rolled back. It returns an error if one of them does not pass again; see AwaitRecovery.
func AwaitDocuments(ctx context.Context, run command.Runner, documents []*history.Document, now func() time.Time) error {
	scripts := history.ChecksAfterRevert(documents)

	for _, d := range documents {
		if len(scripts[d]) == 0 {
			continue
		}

		checks := Scripts(run, scripts[d], d.HidesOutput())

		if len(documents) > 1 {
			for i := range checks {
				checks[i].Name += " of " + d.Name
			}
		}

		if err := AwaitRecovery(ctx, checks, d.HealthChecks.Deadline, now, func(context.Context) {}); err != nil {
			return fmt.Errorf("still failing: %w", err)
		}
	}

	return nil
}
