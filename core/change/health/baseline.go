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

// TakeBaseline runs the health checks before a change, so that the change is not blamed for checks
// that already fail. A check that fails BaselineAttempts times is listed as Skipped.
//
// A failing check that the change is expected to fix is listed as Deferred, and must pass once the
// change is complete. That applies if the check's command is not installed yet, or if isOwed
// reports that an earlier change broke the check. isOwed may be nil.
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

// Select returns the health checks that a change must pass, omitting those in b.Skipped, which
// failed before the change. Checks that the change is expected to fix (b.Deferred) are wrapped so
// that they run only once the change is complete.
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
