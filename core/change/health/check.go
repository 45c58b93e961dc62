// Package health runs the health checks that decide whether a change to a host is kept or rolled back, such as
// whether a restarted unit stays up. Both the agents and keel apply use it.
package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

const (
	// Timeout bounds one check.
	Timeout = 10 * time.Second
	// slowCheckTimeout allows for a pod on a busy node.
	slowCheckTimeout = 30 * time.Second
	// Interval is the pause between two rounds of checks.
	Interval = time.Second
	// BaselineAttempts keeps one unlucky attempt from disabling a check for a whole update.
	BaselineAttempts = 3
	// recoveryTimeout is how long checks may keep failing after a rollback.
	recoveryTimeout = time.Minute
)

// A Check verifies one aspect of a host's health during an update.
type Check struct {
	Name string
	// Run is never called concurrently. applied is true once the change is complete.
	Run func(ctx context.Context, applied bool) error
	// Explain, if set, looks for the cause of a failure in the log of a unit of the update.
	Explain func(ctx context.Context, client systemd.Client, unit string) string
	// Restarting, if set, reports whether the subject of the check restarts as expected. Any check may fail meanwhile.
	Restarting func() bool

	// Slow checks run before and after the change, but not every second.
	Slow bool
	// Optional checks may fail on a healthy node. They are required if they passed before the change.
	Optional bool
	// PassedBefore is set for a check that is known to have passed before the change. TakeBaseline does not run it.
	PassedBefore bool
	// Remote checks depend on a server elsewhere, such as a registry, whose outage is no fault of the change.
	Remote bool
	// QuotesConfig withholds the check's error from the report of a sensitive update.
	QuotesConfig bool
}

// A DecisiveError is a failure of a health check that causes a rollback at once, without waiting for the check to
// recover.
type DecisiveError struct{ Err error }

func (e *DecisiveError) Error() string { return e.Err.Error() }

// IsDecisive reports whether a failed check rolls back at once. Between its crashes, a unit would
// keep resetting the timer.
func IsDecisive(err error) bool {
	return errors.As(err, new(*DecisiveError)) || errors.As(err, new(*systemd.UnitError))
}

// ScriptPrefix begins the names of the checks in spec.rollout.healthChecks.
const ScriptPrefix = "healthChecks["

// ErrUnconfirmed is returned by a Check that has no evidence either way yet. It delays the
// commit, but does not count as unhealthy.
var ErrUnconfirmed = errors.New("not confirmed yet")

// ErrUnusable is returned by a Slow check that can say nothing about this host. It is skipped without a retry.
var ErrUnusable = errors.New("it cannot be used on this node")

// An UnusableError is ErrUnusable with an explanation for the user.
type UnusableError string

func (e UnusableError) Error() string { return string(e) }
func (e UnusableError) Unwrap() error { return ErrUnusable }

// errCannotRun is either a typo in a check, or a program that the update has yet to install.
var errCannotRun = errors.New("command not found or not executable")

// ErrUnitInactive is the failure of a unit that has stopped without an error.
var ErrUnitInactive = errors.New("unit is inactive")

// RunAll returns the result of each check.
func RunAll(ctx context.Context, checks []Check, applied bool) []error {
	errs := make([]error, len(checks))

	drift.Parallel(len(checks), len(checks), func(i int) {
		if err := checks[i].RunBounded(ctx, applied); err != nil {
			errs[i] = fmt.Errorf("%s: %w", checks[i].Name, err)
		}
	})

	return errs
}

// RunBounded runs the check within its timeout.
func (c Check) RunBounded(ctx context.Context, applied bool) error {
	timeout := Timeout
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

// SplitSlow separates the Slow checks from the others.
func SplitSlow(checks []Check) (quick, slow []Check) {
	for _, c := range checks {
		if c.Slow {
			slow = append(slow, c)
		} else {
			quick = append(quick, c)
		}
	}

	return quick, slow
}

// FirstFailure runs the checks once, and returns the first failure. The slow checks run only if all others pass.
func FirstFailure(ctx context.Context, checks []Check) error {
	quick, slow := SplitSlow(checks)
	if err := cmp.Or(RunAll(ctx, quick, false)...); err != nil {
		return err
	}

	isUnusable := func(err error) bool { return errors.Is(err, ErrUnusable) }

	return cmp.Or(slices.DeleteFunc(RunAll(ctx, slow, false), isUnusable)...)
}

// Describe returns the text of a failed check, shortened so that its cause fits in a status.
func Describe(err error) string {
	if failure, ok := errors.AsType[*systemd.UnitError](err); ok {
		return failure.Unit + ": " + failure.Error()
	}
	return report.OneLine(err)
}
