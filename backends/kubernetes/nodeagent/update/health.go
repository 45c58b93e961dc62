package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/restart"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/core/systemd"
	"github.com/tlspu/keel/core/wait"
)

const (
	checkTimeout = 10 * time.Second
	// slowCheckTimeout allows for a pod on a busy node.
	slowCheckTimeout = 30 * time.Second
	checkInterval    = time.Second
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
	// Explain, if set, looks for the cause of a failure in the log of a unit of the update.
	Explain func(ctx context.Context, client systemd.Client, unit string) string

	// Slow checks run before and after the change, but not every second.
	Slow bool
	// Optional checks may fail on a healthy node. They are required if they passed before the change.
	Optional bool
	// QuotesConfig withholds the check's error from the report of a sensitive update.
	QuotesConfig bool
}

// A Gate provides the checks that every update must pass.
type Gate interface {
	// Baseline describes the node before an update.
	Baseline(ctx context.Context) (NodeBaseline, error)
	// Checks returns the checks for one update.
	Checks(before NodeBaseline) []Check
}

// A decisiveError is a failure that is not worth waiting out.
type decisiveError struct{ error }

// isDecisive reports whether a failed check rolls back at once. Between its crashes, a unit would
// keep resetting the timer.
func isDecisive(err error) bool {
	return errors.As(err, new(*decisiveError)) || errors.As(err, new(*systemd.UnitError))
}

// scriptPrefix begins the names of the checks in spec.rollout.healthChecks.
const scriptPrefix = "healthChecks["

// ErrUnconfirmed is returned by a Check that has no evidence either way yet. It delays the
// commit, but does not count as unhealthy.
var ErrUnconfirmed = errors.New("not confirmed yet")

// errCannotRun is either a typo in a check, or a program that the update has yet to install.
var errCannotRun = errors.New("command not found or not executable")

var errUnitInactive = errors.New("unit is inactive")

// A healthChecker judges a node before, during and after an update.
type healthChecker struct {
	env  plugin.Env
	gate Gate // may be nil
}

// checks returns the checks of an attempt, without the skipped ones.
func (h healthChecker) checks(a *attempt) []Check {
	return slices.DeleteFunc(h.allChecks(a), func(c Check) bool { return slices.Contains(a.Skipped, c.Name) })
}

func (h healthChecker) allChecks(a *attempt) (checks []Check) {
	if h.gate != nil {
		for _, c := range h.gate.Checks(a.Node) {
			checks = append(checks, h.explained(c, a))
		}
	}

	for i, script := range a.Rollout.HealthChecks {
		checks = append(checks, Check{
			Name: fmt.Sprintf("%s%d]", scriptPrefix, i),
			Run:  func(ctx context.Context, _ bool) error { return h.runScript(ctx, script, a.Sensitive) },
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

	return checks
}

// explained returns c with the most helpful error that the attempt may report.
func (h healthChecker) explained(c Check, a *attempt) Check {
	run := c.Run

	c.Run = func(ctx context.Context, applied bool) error {
		err := run(ctx, applied)

		switch {
		case err == nil:
			return nil
		case c.QuotesConfig && a.Sensitive:
			return errors.New("failed; the error is withheld, because it may quote a Secret")
		case c.Explain == nil:
			return err
		}

		for _, unit := range a.Running {
			if cause := c.Explain(ctx, command.Systemd(h.env.Run), unit); cause != "" {
				return errors.New(cause)
			}
		}

		return err
	}

	return c
}

// runScript runs one of spec.rollout.healthChecks. If sensitive is set, the error omits its output.
func (h healthChecker) runScript(ctx context.Context, script string, sensitive bool) error {
	_, err := h.env.Run.Run(ctx, command.Cmd{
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
func (h healthChecker) unitCheck(unit string, verifier systemd.Verifier) Check {
	client := command.Systemd(h.env.Run)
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
		if s.ActiveState == "inactive" {
			return errUnitInactive
		}
		if !s.Active() {
			return errors.New("unit is " + s.ActiveState)
		}

		return nil
	}

	return Check{Name: unit, Run: run}
}

// activeUnits returns the listed units that are running.
func (h healthChecker) activeUnits(ctx context.Context, units restart.Units) (active []string, err error) {
	for _, unit := range units.All() {
		s, err := command.Systemd(h.env.Run).State(ctx, unit)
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
	errs := make([]error, len(checks))

	drift.Parallel(len(checks), len(checks), func(i int) {
		if err := checks[i].runBounded(ctx, applied); err != nil {
			errs[i] = fmt.Errorf("%s: %w", checks[i].Name, err)
		}
	})

	return errs
}

// runBounded runs the check within its timeout.
func (c Check) runBounded(ctx context.Context, applied bool) error {
	timeout := checkTimeout
	if c.Slow {
		timeout = slowCheckTimeout
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	err := c.Run(ctx, applied)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("timed out after %s", timeout)
	}

	return err
}

// splitSlow separates the Slow checks from the others.
func splitSlow(checks []Check) (quick, slow []Check) {
	for _, c := range checks {
		if c.Slow {
			slow = append(slow, c)
		} else {
			quick = append(quick, c)
		}
	}

	return quick, slow
}

// firstFailure runs the checks once. It spares a node the slow ones if it fails another.
func firstFailure(ctx context.Context, checks []Check) error {
	quick, slow := splitSlow(checks)
	if err := cmp.Or(runChecks(ctx, quick, false)...); err != nil {
		return err
	}

	return cmp.Or(runChecks(ctx, slow, false)...)
}

// nodeBaseline retries, so that one lost request does not fail an update.
func (h healthChecker) nodeBaseline(ctx context.Context) (b NodeBaseline, err error) {
	for attempt := 1; h.gate != nil; attempt++ {
		b, err = h.gate.Baseline(ctx)
		if err == nil || attempt == baselineAttempts {
			break
		}

		_ = wait.Sleep(ctx, checkInterval) // the request fails if ctx is done
	}

	return b, err
}

// takeBaseline runs the checks before anything is changed. What an earlier update broke is
// not excused.
func (h healthChecker) takeBaseline(ctx context.Context, s *state, units restart.Units) (b baseline, err error) {
	b.Node, err = h.nodeBaseline(ctx)
	if err != nil {
		return b, err
	}

	s.Attempt.Node = b.Node
	checks := h.checks(s.Attempt)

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
				h.env.Log.Warn("skipping a health check that fails before the update", "target", s.Name, "err", err)
				b.Skipped = append(b.Skipped, name)
			}
		}

		checks = retry
		if len(checks) > 0 {
			_ = wait.Sleep(ctx, checkInterval) // the checks fail if ctx is done
		}
	}

	b.Running, err = h.activeUnits(ctx, units)
	for _, unit := range units.All() {
		if s.Damage != nil && slices.Contains(s.Damage.Running, unit) {
			b.Running = append(b.Running, unit)
		}
	}

	return b, err
}

// provesNothing reports whether the node was too unhealthy for its update to test the revision. A
// script that only passes with the change does test it.
func (h healthChecker) provesNothing(ctx context.Context, a *attempt) bool {
	var scripts []Check

	for _, c := range h.allChecks(a) {
		if c.Optional || !slices.Contains(a.Skipped, c.Name) {
			continue
		}

		if !strings.HasPrefix(c.Name, scriptPrefix) {
			return true
		}

		scripts = append(scripts, c)
	}

	// One that hangs must not run out the watchdog's timer.
	ctx, cancel := context.WithTimeout(ctx, a.Rollout.UnhealthyTimeout()/2)
	defer cancel()

	return a.Node.underPressure() || errors.Join(runChecks(ctx, scripts, true)...) != nil
}

// probe runs the checks once and passes the result to the watchdog. It returns the first
// failure, and whether all checks have positive evidence.
func probe(ctx context.Context, tx *rollback.Transaction, checks []Check, applied bool) (confirmed bool, failure error) {
	errs := runChecks(ctx, checks, applied)
	for _, err := range errs {
		outranks := failure == nil || (isDecisive(err) && !isDecisive(failure))
		if outranks && !errors.Is(err, ErrUnconfirmed) {
			failure = err
		}
	}

	heartbeatErr := tx.Heartbeat(ctx, failure)
	return errors.Join(errs...) == nil, cmp.Or(failure, heartbeatErr)
}
