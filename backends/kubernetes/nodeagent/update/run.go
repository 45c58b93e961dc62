package update

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/health"
	"github.com/tlspu/keel/core/history"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/core/transaction"
	"github.com/tlspu/keel/core/wait"
)

// run is one process's work on a pending update.
type run struct {
	manager  *Manager
	state    *state
	watchdog *rollback.Watchdog
	checks   []health.Check
	// unitChecks are those for the listed units, once the change is applied.
	unitChecks []health.Check
}

// interrupted returns an error once the update must not continue.
func (r *run) interrupted(ctx context.Context) error {
	r.manager.Catalog.Sync(ctx)
	c := r.manager.Catalog.Desired(r.state.Name)
	if r.manager.Catalog.Deleted(r.state.Name) || (c != nil && c.UID != r.state.UID) {
		return errors.New("the NodeConfig was deleted")
	}

	phase, err := r.watchdog.Check(ctx)
	if err != nil {
		return err
	}
	if phase != rollback.Pending {
		return errDecided
	}

	return ctx.Err()
}

// pause waits for the next check.
func (r *run) pause(ctx context.Context) error {
	_ = wait.Sleep(ctx, health.Interval) // interrupted checks ctx

	return r.interrupted(ctx)
}

// lock takes the host lock unless the watchdog has taken over, so that the agent never
// writes after a rollback.
func (r *run) lock(ctx context.Context) (func(), error) {
	unlock, err := r.manager.Env.Lock(ctx, r.manager.host.Tree, rollback.AgentLockHolder)
	if err != nil {
		return nil, err
	}

	if err := r.interrupted(ctx); err != nil {
		unlock()
		return nil, err
	}

	return unlock, nil
}

// apply changes the host while the checks run in the background. The Err of the result is nil
// or asks for a reboot.
func (r *run) apply(ctx context.Context) (*Applied, error) {
	monitor, stop := context.WithCancel(ctx)

	var monitoring sync.WaitGroup
	defer monitoring.Wait()
	defer stop()

	checks, _ := health.SplitSlow(r.checks)
	monitoring.Go(func() {
		for monitor.Err() == nil {
			_, _ = health.Probe(monitor, r.watchdog, checks, false) // the watchdog gets the result
			_ = wait.Sleep(monitor, health.Interval)
		}
	})

	for r.manager.Catalog.Desired(r.state.Name) == nil { // a new agent has not synced yet
		if err := r.pause(ctx); err != nil {
			return nil, err
		}
	}

	c, err := r.manager.Catalog.Desired(r.state.Name).Writable().At(r.state.Attempt.Revision)
	if err != nil {
		return nil, err
	}

	listed := r.manager.host.Units(c) // those of pruned objects are unknown afterwards

	change := transaction.New(r.manager.Env, r.manager.host.Tree, transaction.Options{
		Command:  r.manager.command(),
		Agent:    true,
		Watchdog: r.watchdog,
	})
	defer change.FinishPass(ctx)

	h := r.manager.host.Recording(change)
	h.Verifier.Interrupt = func() error { return r.interrupted(ctx) }

	if r.state.Attempt.Sensitive {
		h.Verifier.Sensitive = func(string) bool { return true }
	}

	options := drift.Options{
		Lock:       r.lock,
		Supervisor: change,
		Hook:       func(context.Context, int, drift.Step, *drift.Outcome) error { return r.interrupted(ctx) },
	}

	res := drift.Ensure(ctx, r.target(h, c), options)
	for errors.As(res.Err, new(*drift.Wait)) { // such as for the lock of a package manager
		if err := r.pause(ctx); err != nil {
			return nil, err
		}

		res = drift.Ensure(ctx, r.target(h, c), options)
	}

	if res.Err != nil && !handler.OnlyNeedsReboot(res) {
		return nil, res.Err
	}

	units, err := health.ActiveUnits(ctx, r.manager.Env.Run, listed.All())
	r.unitChecks = health.Units(r.manager.Env.Run, slices.Concat(units, r.state.Attempt.Running), h.Verifier)

	return &Applied{res, h.Restarted}, err
}

// target returns the target of the update. The history gets the checks that passed before it.
func (r *run) target(h *nodeconfig.Host, c *nodeconfig.Config) drift.Planner {
	target := h.Target(c.Name, c)

	return transaction.WithDocument(target, func() *history.Document {
		d := transaction.DocumentOf(target)
		if d.Trial != nil {
			d.Trial.Checks = r.state.Attempt.PassedScripts(d.Trial.Checks)
			d.Trial.Required = r.state.Attempt.Running
		}

		return d
	})
}

// awaitEmptyNode has the controller drain the node once more. The change may have taken minutes, in
// which someone can have uncordoned it.
func (r *run) awaitEmptyNode(ctx context.Context) error {
	start := r.manager.Env.Now()
	timeout := r.state.Attempt.Rollout.ProgressDeadline() / 2
	checks, _ := health.SplitSlow(r.checks)

	report := r.state.updating()
	report.RebootRequest = start.UnixMilli() // so that an earlier confirmation does not count
	r.manager.publish(r.state.Name, &report)

	defer r.manager.publish(r.state.Name, new(r.state.updating()))

	for !r.manager.Coordinator.RebootConfirmed(report.RebootRequest) {
		if r.manager.Env.Now().Sub(start) > timeout {
			return fmt.Errorf("not rebooted, because the controller did not find the node empty within %s", timeout)
		}

		// The watchdog gets any other failure. The boot could hide this one.
		if _, failure := health.Probe(ctx, r.watchdog, checks, false); health.IsDecisive(failure) {
			return failure
		}

		if err := r.pause(ctx); err != nil {
			return err
		}
	}

	return nil
}

// reboot restarts the host, and waits for that to end this process.
func (r *run) reboot(ctx context.Context) error {
	r.manager.Env.Log.Warn("rebooting to complete the update", "target", r.state.Name)
	err := r.watchdog.Reboot(ctx)
	if requested, _ := r.watchdog.Rebooting(); requested && err != nil { // the shutdown may have killed the command
		r.manager.Env.Log.Warn("the reboot command failed; waiting until the deadline", "target", r.state.Name, "err", err)
		err = nil
	}

	for err == nil {
		err = r.pause(ctx)
	}

	return err
}

// verify returns once all checks have passed without a break for minReadySeconds.
func (r *run) verify(ctx context.Context) error {
	a := r.state.Attempt

	// The units come first, because they know the cause.
	checks, stop := r.manager.health.inBackground(ctx, slices.Concat(r.unitChecks, r.checks), a.Rollout.MinReady())
	defer stop()

	watch := health.Watch{Watchdog: r.watchdog, MinReady: a.Rollout.MinReady(), Now: r.manager.Env.Now, Pause: r.pause}
	if err := watch.Until(ctx, checks); err != nil {
		return err
	}

	return r.recordProof(ctx)
}

// recordProof stores what the update proves, and what it has yet to prove, before it is committed. The
// agent may die in between.
func (r *run) recordProof(ctx context.Context) error {
	s := r.state

	if r.manager.health.provesNothing(ctx, s.Attempt) {
		s.Attempt.Unproven = true
	}

	s.Probation = r.manager.newProbation(s.Attempt, r.unitChecks)

	if s.Attempt.Unproven || s.Probation != nil {
		_ = r.manager.store.save(ctx, s) // logged
	}

	return r.interrupted(ctx)
}
