package health

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/tlspu/keel/core/wait"
)

// A Baseline lists the health checks that were already failing before a change, so that the change is not blamed for
// them.
type Baseline struct {
	// Skipped checks are ignored.
	Skipped []string `json:"skipped,omitempty"`
	// Deferred checks must pass once the change is complete.
	Deferred []string `json:"deferred,omitempty"`
}

// TakeBaseline runs the checks before a change, and records which of them fail. A check that fails BaselineAttempts
// times is skipped for this change. A check whose command is not found must pass only once the change is complete,
// because the change may install it.
//
// The isOwed callback reports whether an earlier change broke the named check. Such a check is not skipped, and must
// also pass once this change is complete. The callback may be nil.
func TakeBaseline(ctx context.Context, checks []Check, isOwed func(name string) bool, log *slog.Logger) (b Baseline) {
	checks = slices.DeleteFunc(slices.Clone(checks), func(c Check) bool { return c.PassedBefore })

	for attempt := 1; len(checks) > 0; attempt++ {
		var retry []Check

		for i, err := range RunAll(ctx, checks, false) {
			switch name := checks[i].Name; {
			case err == nil:
			case errors.Is(err, ErrUnusable):
				b.Skipped = append(b.Skipped, name)
			case errors.Is(err, errCannotRun), isOwed != nil && isOwed(name):
				b.Deferred = append(b.Deferred, name)
			case attempt < BaselineAttempts:
				retry = append(retry, checks[i])
			default:
				log.Warn("skipping a health check that fails before the update", "err", err)
				b.Skipped = append(b.Skipped, name)
			}
		}

		checks = retry
		if len(checks) > 0 {
			_ = wait.Sleep(ctx, Interval) // the checks fail if ctx is done
		}
	}

	return b
}

// Select returns the checks that a change must pass. It omits those that were already failing before the change. A
// check that only has to pass afterwards (b.Deferred) reports success until the change is complete.
func (b Baseline) Select(checks []Check) (selected []Check) {
	for _, c := range checks {
		if run := c.Run; slices.Contains(b.Deferred, c.Name) {
			c.Run = func(ctx context.Context, applied bool) error {
				if !applied {
					return nil
				}

				return run(ctx, applied)
			}
		}

		if !slices.Contains(b.Skipped, c.Name) {
			selected = append(selected, c)
		}
	}

	return selected
}

// PassedScripts returns the health check scripts that passed before the change.
func (b Baseline) PassedScripts(scripts []string) (passed []string) {
	for i, script := range scripts {
		if !slices.Contains(slices.Concat(b.Skipped, b.Deferred), scriptName(i)) {
			passed = append(passed, script)
		}
	}

	return passed
}
