package update

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/health"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/restart"
	"github.com/tlspu/keel/core/wait"
)

// A Gate provides the checks that every update must pass.
type Gate interface {
	// Baseline describes the node before an update.
	Baseline(ctx context.Context) (NodeBaseline, error)
	// Checks returns the checks for one update.
	Checks(before NodeBaseline) []health.Check
}

// A healthChecker judges a node before, during and after an update.
type healthChecker struct {
	env  plugin.Env
	gate Gate // may be nil
}

// checks returns the checks of an attempt, without the skipped ones.
func (h healthChecker) checks(a *attempt) []health.Check {
	return a.Select(h.allChecks(a))
}

func (h healthChecker) allChecks(a *attempt) (checks []health.Check) {
	if h.gate != nil {
		for _, c := range h.gate.Checks(a.Node) {
			checks = append(checks, h.explained(c, a))
		}
	}

	return append(checks, health.Scripts(h.env.Run, a.Rollout.HealthChecks, a.Sensitive)...)
}

// explained returns c with the most helpful error that the attempt may report.
func (h healthChecker) explained(c health.Check, a *attempt) health.Check {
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

// nodeBaseline retries, so that one lost request does not fail an update.
func (h healthChecker) nodeBaseline(ctx context.Context) (b NodeBaseline, err error) {
	for attempt := 1; h.gate != nil; attempt++ {
		b, err = h.gate.Baseline(ctx)
		if err == nil || attempt == health.BaselineAttempts {
			break
		}

		_ = wait.Sleep(ctx, health.Interval) // the request fails if ctx is done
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
	isOwed := func(name string) bool { return s.Damage != nil && !slices.Contains(s.Damage.Skipped, name) }
	b.Baseline = health.TakeBaseline(ctx, h.checks(s.Attempt), isOwed, h.env.Log.With("target", s.Name))

	b.Running, err = health.ActiveUnits(ctx, h.env.Run, units.All())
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
	var scripts []health.Check

	for _, c := range h.allChecks(a) {
		if c.Optional || !slices.Contains(a.Skipped, c.Name) {
			continue
		}

		if !strings.HasPrefix(c.Name, health.ScriptPrefix) {
			return true
		}

		scripts = append(scripts, c)
	}

	// One that hangs must not run out the watchdog's timer.
	ctx, cancel := context.WithTimeout(ctx, a.Rollout.UnhealthyTimeout()/2)
	defer cancel()

	return a.Node.underPressure() || errors.Join(health.RunAll(ctx, scripts, true)...) != nil
}
