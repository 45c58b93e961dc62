package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/restart"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/core/systemd"
	"github.com/tlspu/keel/core/wait"
)

const (
	checkTimeout  = 10 * time.Second
	checkInterval = time.Second
	// baselineAttempts keeps one unlucky attempt from disabling a check for a whole update.
	baselineAttempts = 3
	// recoveryTimeout is how long checks may keep failing after a rollback.
	recoveryTimeout = time.Minute
)

// A Check verifies one aspect of a node's health during an update.
type Check struct {
	Name string
	// Run is never called concurrently. applied is true once the change is complete.
	Run func(ctx context.Context, applied bool) error
}

// ErrUnconfirmed is returned by a Check that has no evidence either way yet. It delays the
// commit, but does not count as unhealthy.
var ErrUnconfirmed = errors.New("not confirmed yet")

// errCannotRun is either a typo in a check, or a program that the update has yet to install.
var errCannotRun = errors.New("command not found or not executable")

// checks returns the checks of an attempt, without the skipped ones.
func (m *Manager) checks(a *attempt) (checks []Check) {
	if m.Checks != nil {
		checks = m.Checks()
	}

	for i, script := range a.Rollout.HealthChecks {
		checks = append(checks, Check{
			Name: fmt.Sprintf("healthChecks[%d]", i),
			Run:  func(ctx context.Context, _ bool) error { return m.runScript(ctx, script, a.Sensitive) },
		})
	}

	for i, c := range checks {
		if slices.Contains(a.Deferred, c.Name) {
			checks[i].Run = func(ctx context.Context, applied bool) error {
				if !applied {
					return nil
				}
				return c.Run(ctx, applied)
			}
		}
	}

	return slices.DeleteFunc(checks, func(c Check) bool { return slices.Contains(a.Skipped, c.Name) })
}

// runScript runs one of spec.rollout.healthChecks. If sensitive is set, the error omits its output.
func (m *Manager) runScript(ctx context.Context, script string, sensitive bool) error {
	_, err := m.Env.Run.Run(ctx, command.Cmd{
		Argv:  []string{"sh", "-c", "exec >/dev/null\n" + script},
		Query: true,
	})

	exit, ok := errors.AsType[*command.ExitError](err)
	switch {
	case !ok:
		return err
	case exit.Code == 126, exit.Code == 127: // see "Exit Status for Commands" in POSIX
		return errCannotRun
	case sensitive:
		return fmt.Errorf("exit status %d", exit.Code)
	}

	return command.Diagnosed(err, exit.Stderr, fmt.Sprintf("exit status %d", exit.Code))
}

// unitCheck fails while a unit is down, and each time that systemd has had to restart it.
func (m *Manager) unitCheck(unit string, verifier systemd.Verifier) Check {
	client := command.Systemd(m.Env.Run)
	restarts := math.MaxInt

	run := func(ctx context.Context, _ bool) error {
		s, err := client.State(ctx, unit)
		if err != nil {
			return err
		}

		crashed := s.Restarts > restarts
		restarts = s.Restarts

		if crashed || s.AutoRestarting() || s.ActiveState == "failed" {
			return verifier.Diagnose(ctx, client, unit, s)
		}
		if !s.Active() {
			return errors.New("unit is " + s.ActiveState)
		}

		return nil
	}

	return Check{Name: unit, Run: run}
}

// activeUnits returns the listed units that are running.
func (m *Manager) activeUnits(ctx context.Context, units restart.Units) (active []string, err error) {
	for _, unit := range slices.Concat(units.Restart, units.Reload) {
		s, err := command.Systemd(m.Env.Run).State(ctx, unit)
		if err != nil {
			return nil, err
		}
		if s.Active() {
			active = append(active, unit)
		}
	}

	return active, nil
}

// runChecks returns the result of each check.
func runChecks(ctx context.Context, checks []Check, applied bool) []error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	errs := make([]error, len(checks))
	drift.Parallel(len(checks), len(checks), func(i int) {
		err := checks[i].Run(ctx, applied)
		if err != nil && ctx.Err() != nil {
			errs[i] = fmt.Errorf("%s: timed out after %s", checks[i].Name, checkTimeout)
		} else if err != nil {
			errs[i] = fmt.Errorf("%s: %w", checks[i].Name, err)
		}
	})

	return errs
}

// takeBaseline runs the checks before anything is changed. What an earlier update broke is
// not excused.
func (m *Manager) takeBaseline(ctx context.Context, s *state, units restart.Units) (b baseline, err error) {
	checks := m.checks(s.Attempt)
	for attempt := 1; len(checks) > 0; attempt++ {
		var retry []Check
		for i, err := range runChecks(ctx, checks, false) {
			if err == nil {
				continue
			}

			name := checks[i].Name
			brokenByEarlierUpdate := s.Damage != nil && !slices.Contains(s.Damage.Skipped, name)

			switch {
			case errors.Is(err, errCannotRun), brokenByEarlierUpdate:
				b.Deferred = append(b.Deferred, name)
			case attempt < baselineAttempts:
				retry = append(retry, checks[i])
			default:
				m.Env.Log.Warn("skipping a health check that fails before the update", "target", s.Name, "err", err)
				b.Skipped = append(b.Skipped, name)
			}
		}

		checks = retry
		if len(checks) > 0 {
			_ = wait.Sleep(ctx, checkInterval) // the checks fail if ctx is done
		}
	}

	b.Running, err = m.activeUnits(ctx, units)
	for _, unit := range slices.Concat(units.Restart, units.Reload) {
		if s.Damage != nil && slices.Contains(s.Damage.Running, unit) {
			b.Running = append(b.Running, unit)
		}
	}

	return b, err
}

// awaitRecovery verifies the effect of a rollback: the checks that passed before the update
// must pass again.
func (m *Manager) awaitRecovery(ctx context.Context, a *attempt) error {
	deadline := m.Env.Now().Add(min(recoveryTimeout, a.Rollout.ProgressDeadline()))
	checks := m.checks(a)

	for {
		m.Catalog.Sync(ctx)

		err := cmp.Or(runChecks(ctx, checks, false)...)
		if err == nil || ctx.Err() != nil || m.Env.Now().After(deadline) {
			return err
		}

		_ = wait.Sleep(ctx, checkInterval) // the next round checks ctx
	}
}

// probe runs the checks once and passes the result to the watchdog. It returns the first
// failure, and whether all checks have positive evidence.
func probe(ctx context.Context, tx *rollback.Transaction, checks []Check, applied bool) (confirmed bool, failure error) {
	errs := runChecks(ctx, checks, applied)
	for _, err := range errs {
		if !errors.Is(err, ErrUnconfirmed) {
			failure = cmp.Or(failure, err)
		}
	}

	heartbeatErr := tx.Heartbeat(ctx, failure)
	return errors.Join(errs...) == nil, cmp.Or(failure, heartbeatErr)
}
