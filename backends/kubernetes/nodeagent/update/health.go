package update

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/wait"
)

// A NodeChecker provides the built-in health checks that every update must pass. healthcheck.Checker implements it.
type NodeChecker interface {
	// PodPorts returns the ports on which pods listen.
	PodPorts(ctx context.Context) []int
	// Baseline describes the node before an update.
	Baseline(ctx context.Context, spec healthcheck.Update, formerPorts []int) (healthcheck.Baseline, error)
	// Checks returns the checks for one update.
	Checks(before healthcheck.Baseline, spec healthcheck.Update) []health.Check
}

// A healthChecker evaluates a node before, during and after an update.
type healthChecker struct {
	env     plugin.Env
	checker NodeChecker // may be nil
}

// checks returns the health checks of an update. It omits the checks that were marked as skipped when the node's health
// was recorded before the update.
func (h healthChecker) checks(a *attempt) []health.Check {
	return a.Select(h.allChecks(a))
}

func (h healthChecker) allChecks(a *attempt) (checks []health.Check) {
	if h.checker != nil {
		for _, c := range h.checker.Checks(a.Node, a.forChecks()) {
			if !a.Rollout.Skips(c.Name) {
				checks = append(checks, h.explained(c, a))
			}
		}
	}

	return append(checks, h.scripts(a)...)
}

func (a *attempt) forChecks() healthcheck.Update {
	return healthcheck.Update{Rollout: &a.Rollout, Sensitive: a.Sensitive}
}

func (h healthChecker) scripts(a *attempt) []health.Check {
	return health.Scripts(h.env.Run, a.Rollout.HealthChecks, a.Sensitive)
}

// checksOfBatch returns the health checks for NodeConfigs that are updated together: Keel's
// built-in checks once, and the health check scripts of each NodeConfig.
func (h healthChecker) checksOfBatch(bt *batch) []health.Check {
	checks := h.checks(bt.first())

	for _, s := range bt.members[1:] {
		for _, c := range s.Attempt.Select(h.scripts(s.Attempt)) {
			c.Name += " of " + s.Name
			checks = append(checks, c)
		}
	}

	return checks
}

var errWithheld = errors.New("the check failed; the error is withheld, because it may quote a Secret")

// explained wraps c to make its errors safe and useful to show. If the update a involves Secret
// data, an error that may quote it is replaced with errWithheld. Otherwise, if c.Explain finds the
// cause in the log of an affected systemd unit, that cause replaces the error.
func (h healthChecker) explained(c health.Check, a *attempt) health.Check {
	run := c.Run

	c.Run = func(ctx context.Context, applied bool) error {
		err := run(ctx, applied)

		switch {
		case err == nil, errors.Is(err, health.ErrUnconfirmed), errors.Is(err, health.ErrUnusable):
			return err
		case c.QuotesConfig && a.Sensitive && health.IsDecisive(err):
			return &health.DecisiveError{Err: errWithheld}
		case c.QuotesConfig && a.Sensitive:
			return errWithheld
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

// nodeBaseline finds out what works on the node before an update, so that the built-in health
// checks require only that afterwards. It retries, so that one lost request does not fail the
// update. The result is empty if h.checker is nil.
func (h healthChecker) nodeBaseline(ctx context.Context, spec healthcheck.Update, ports []int) (b healthcheck.Baseline, err error) {
	for attempt := 1; h.checker != nil; attempt++ {
		b, err = h.checker.Baseline(ctx, spec, ports)
		if err == nil || attempt == health.BaselineAttempts {
			break
		}

		_ = wait.Sleep(ctx, health.Interval) // the request fails if ctx is done
	}

	return b, err
}

// takeBaseline runs the health checks before the updates in bt change anything, and stores the
// results with each update. A check that already fails is skipped from then on, unless an earlier
// update broke it. In that case the new update must repair it.
func (h healthChecker) takeBaseline(ctx context.Context, bt *batch, formerPorts []int) error {
	builtIn := attempt{Rollout: bt.first().Rollout, Sensitive: bt.first().Sensitive}
	builtIn.Rollout.HealthChecks = nil

	var err error

	builtIn.Node, err = h.nodeBaseline(ctx, builtIn.forChecks(), formerPorts)
	if err != nil {
		return err
	}

	damage := bt.damage()
	if damage != nil {
		builtIn.Node.Connectivity = damage.Node.Connectivity
	}

	var gating sync.WaitGroup

	gating.Go(func() { builtIn.Baseline = health.TakeBaseline(ctx, h.allChecks(&builtIn), damage.owes, h.env.Log) })

	drift.Parallel(len(bt.members), len(bt.members), func(i int) {
		s := bt.members[i]
		s.Attempt.Baseline = health.TakeBaseline(ctx, h.scripts(s.Attempt), s.Damage.owes, h.env.Log.With("target", s.Name))
	})

	gating.Wait()

	for _, s := range bt.members {
		a := s.Attempt
		a.Node = builtIn.Node
		a.Untested = a.Node.Connectivity.Pods.Problem
		a.Skipped = slices.Concat(builtIn.Skipped, a.Skipped)
		a.Deferred = slices.Concat(builtIn.Deferred, a.Deferred)
	}

	return nil
}

// runningUnits returns those of the given systemd units that must be active after the update. A unit qualifies if it is
// active now, or if it was active before an earlier update whose rollback was incomplete.
func (h healthChecker) runningUnits(ctx context.Context, s *state, units []string) ([]string, error) {
	running, err := health.ActiveUnits(ctx, h.env.Run, units)

	for _, unit := range units {
		if s.Damage != nil && slices.Contains(s.Damage.Running, unit) {
			running = append(running, unit)
		}
	}

	return running, err
}

// provesNothing reports whether the node was too unhealthy for its update to show that the revision works. That is so
// in three cases: the node was under resource pressure, a required built-in check was skipped, or a skipped health
// check script still fails. A script that failed before the change and passes now does show that the revision works.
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

	// The watchdog gets no heartbeat while the scripts run, so a script that hangs must not use up its timeout.
	ctx, cancel := context.WithTimeout(ctx, a.Rollout.UnhealthyTimeout()/2)
	defer cancel()

	return a.Node.UnderPressure() || errors.Join(health.RunAll(ctx, scripts, true)...) != nil
}
