// Package health runs the health checks that decide whether a change to a host is kept or rolled back, such as whether
// a restarted unit stays up. A Check is one such test, a Baseline lists the checks that were failing before the change,
// and a Watch repeats the checks afterwards. Both the node agent and keel apply use this package.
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
	// slowCheckTimeout bounds one Slow check. It is long enough to start a pod on a busy node.
	slowCheckTimeout = 30 * time.Second
	// Interval is the pause between two rounds of checks.
	Interval = time.Second
	// BaselineAttempts is how often TakeBaseline tries a failing check, so that one unlucky failure does not disable
	// the check for a whole update.
	BaselineAttempts = 3
	// recoveryTimeout is how long checks may keep failing after a rollback.
	recoveryTimeout = time.Minute
)

// A Check verifies one aspect of a host's health during an update.
type Check struct {
	Name string
	// Run performs the check, and is never called concurrently. applied is true once the change is complete.
	Run func(ctx context.Context, applied bool) error
	// Explain, if set, searches the log of one of the update's units for the cause of a failure. It returns "" if it
	// finds none.
	Explain func(ctx context.Context, client systemd.Client, unit string) string
	// Restarting, if set, reports whether the checked component, such as the API server, is going through an expected
	// restart. During that time, failures of any check are tolerated unless they are decisive.
	Restarting func() bool

	// Slow checks run before and after the change, but not every second.
	Slow bool
	// Optional checks may fail on a healthy node. They must pass only if they passed before the change.
	Optional bool
	// PassedBefore is set for a check that is known to have passed before the change. TakeBaseline does not run it.
	PassedBefore bool
	// Remote checks depend on another server, such as a registry. An outage of that server is not the fault of the
	// change.
	Remote bool
	// QuotesConfig is set if the check's error may quote configuration files. The report of a sensitive update then
	// omits the error.
	QuotesConfig bool
}

// A DecisiveError is a failure of a health check that causes a rollback at once, without waiting for the check to
// recover.
type DecisiveError struct{ Err error }

func (e *DecisiveError) Error() string { return e.Err.Error() }

// IsDecisive reports whether a health check's error requires an immediate rollback, without waiting
// for recovery. That is true for a DecisiveError and for a crashed systemd unit.
func IsDecisive(err error) bool {
	// A crashing unit looks healthy between its crashes, so it would keep resetting the watchdog's
	// timer and never time out.
	return errors.As(err, new(*DecisiveError)) || errors.As(err, new(*systemd.UnitError))
}

// ScriptPrefix is the prefix of the names of the checks from spec.rollout.healthChecks, as in "healthChecks[0]".
const ScriptPrefix = "healthChecks["

// ErrUnconfirmed is returned by a Check that cannot tell yet whether the host is healthy. It does
// not count as a failure, but Keel waits for a clear result before it makes the change permanent.
var ErrUnconfirmed = errors.New("not confirmed yet")

// ErrUnusable is returned by a Slow check that cannot work on this host. The check is then skipped without a retry.
var ErrUnusable = errors.New("the check cannot be used on this node")

// An UnusableError explains to the user why a health check cannot work on this host. It matches ErrUnusable.
type UnusableError string

func (e UnusableError) Error() string { return string(e) }
func (e UnusableError) Unwrap() error { return ErrUnusable }

// errCannotRun is the error of a script whose command cannot be run. The cause is either a typo in the script, or a
// program that the update has not installed yet.
var errCannotRun = errors.New("command not found or not executable")

// ErrUnitInactive is returned by the check of a unit that has stopped without an error.
var ErrUnitInactive = errors.New("unit is inactive")

// RunAll runs the checks in parallel, and returns their errors in the same order. The error of a check that passed is
// nil.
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

// SplitSlow separates the checks that may run every second from the slow ones, which run only before and after a
// change.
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

// Describe returns the error of a failed check as one line, shortened so that the cause fits in a status message.
func Describe(err error) string {
	if failure, ok := errors.AsType[*systemd.UnitError](err); ok {
		return failure.Unit + ": " + failure.Error()
	}
	return report.OneLine(err)
}
