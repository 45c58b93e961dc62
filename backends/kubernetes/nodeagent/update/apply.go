package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/core/systemd"
	"github.com/tlspu/keel/core/wait"
)

// rebootSentinel is how Debian's packages, and any other resource, ask for a reboot.
const rebootSentinel = "/run/reboot-required"

// errDecided stops an update that the watchdog has aborted.
var errDecided = errors.New("the update was aborted")

func (m *Manager) sentinelTime() time.Time {
	info, _ := m.host.Tree.Stat(rebootSentinel) // zero if it is missing
	return info.ModTime()
}

// begin stores the attempt and arms the watchdog.
func (m *Manager) begin(ctx context.Context, s *state, c *nodeconfig.Config) (err error) {
	a := s.Attempt
	tx := m.transaction(s.Name)
	units := m.host.Units(c)
	s.Probation = nil

	allUnits := units.All()
	a.Sensitive = c.Sensitive() || slices.ContainsFunc(allUnits, m.host.Claims.SensitiveUnit)

	for _, r := range []*nodeconfig.Revision{s.Current, s.Previous} { // a rollback brings their secrets back
		if r != nil {
			old, err := c.At(r)
			a.Sensitive = a.Sensitive || err != nil || old.Sensitive()
		}
	}

	u := rollback.Update{
		UnhealthyTimeout: a.Rollout.UnhealthyTimeout(),
		Deadline:         a.Rollout.ProgressDeadline(),
		Units:            units,
		Window:           m.host.Verifier.Window,
		Sensitive:        a.Sensitive,
		MayReboot:        a.Grant.Disruption == v1alpha1.DisruptionReboot,
		Journals:         nodeconfig.Journals(s.Name),
	}

	a.baseline, err = m.takeBaseline(ctx, s, units)
	if err != nil {
		return err
	}

	if a.Grant.Rollback {
		if s.GrantID == 0 {
			return errors.New("this revision has no undo log")
		}

		// The revision may have stopped them since its commit.
		for _, unit := range s.RanBefore {
			u.Active = append(u.Active, systemd.FullName(unit))
		}

		if err := m.save(ctx, s); err != nil {
			return err
		}

		return tx.BeginRevert(ctx, u, "the rollout failed on another node, or was undone")
	}

	a.Sentinel = m.sentinelTime()
	s.GrantID = 0
	if err := m.save(ctx, s); err != nil {
		return err
	}

	return tx.Begin(ctx, u)
}

// complete drives a transaction to its end and records the outcome. If ctx is cancelled, it
// leaves the transaction to the watchdog and the next agent.
func (m *Manager) complete(ctx context.Context, s *state) {
	if s.Attempt != nil {
		m.publish(s.Name, new(s.updating()))
	}

	tx := m.transaction(s.Name)
	lastErr := ""
	for ctx.Err() == nil {
		phase, err := tx.Phase()
		switch {
		case err != nil:
			// Logged below, and retried.
		case phase == rollback.Pending:
			if cause := m.attempt(ctx, s, tx); cause != nil && ctx.Err() == nil {
				err = tx.Abort(ctx, describe(cause))
			}
		case phase == rollback.Aborted:
			m.Catalog.Sync(ctx)
			if tx.EnsureWatchdog(ctx) != nil {
				err = tx.Revert(ctx)
			}
		default:
			var unhealthy error
			if phase == rollback.Reverted && s.Attempt != nil && len(tx.Result().Problems) == 0 {
				unhealthy = m.awaitRecovery(ctx, s.Attempt)
				if ctx.Err() != nil {
					return
				}
			}

			m.record(ctx, s, tx, phase, unhealthy)
			m.conclude(ctx, s)
			return
		}

		if text := report.OneLine(err); text != lastErr && err != nil {
			m.Env.Log.Error("cannot finish the update; all NodeConfigs wait for it", "target", s.Name, "err", text)
			lastErr = text
		}

		_ = wait.Sleep(ctx, rollback.PollInterval) // the loop checks ctx
	}
}

// describe drops the context that would crowd the cause out of a status.
func describe(err error) string {
	if failure, ok := errors.AsType[*systemd.UnitError](err); ok {
		return failure.Unit + ": " + failure.Error()
	}
	return report.OneLine(err)
}

// record transfers the outcome of a transaction to the state. unhealthy is a check that
// still fails after a rollback.
func (m *Manager) record(ctx context.Context, s *state, tx *rollback.Transaction, phase rollback.Phase, unhealthy error) {
	if s.Attempt == nil || phase == rollback.Idle { // already recorded, or never begun
		return
	}

	if phase != rollback.Committed {
		s.recordRollback(m.Env.Now(), tx.Result(), unhealthy)
		return
	}

	removesSecret := s.Current.RemovesSecret(s.Attempt.Revision)
	if removesSecret {
		m.discardUndoLog(ctx, tx)
	}

	s.commit(m.Env.Now(), irreversibleChanges(tx))

	if removesSecret {
		s.Previous = nil
	}

	m.applied[s.Name] = cmp.Or(m.applied[s.Name], &Applied{})
	m.Env.Log.Info("update committed", "target", s.Name, "revision", s.Current.ID)
}

// discardUndoLog gives up the way back from a committed update, because it holds copies of a Secret's files.
func (m *Manager) discardUndoLog(ctx context.Context, tx *rollback.Transaction) {
	err := tx.Log().Clear()
	if err == nil {
		err = tx.Log().Add(ctx, &host.UndoRecord{Irreversible: "the whole update, because it removed a Secret's file"})
	}

	if err != nil {
		m.Env.Log.Error("failed to remove the copies of a Secret's file", "err", err)
	}
}

// irreversibleChanges names what a rollback of a committed transaction would leave in place.
func irreversibleChanges(tx *rollback.Transaction) (changes []string) {
	records, err := tx.Log().Records()
	if err != nil {
		return []string{"unknown, because the undo log is unreadable"}
	}

	for _, record := range records {
		if record.Irreversible != "" && !record.Done {
			changes = append(changes, record.Irreversible)
		}
	}

	return changes
}

// recordRollback records how the attempt was undone. unhealthy is the check that still fails, if any.
func (s *state) recordRollback(now time.Time, result rollback.Result, unhealthy error) {
	if s.Attempt.Grant.Rollback {
		s.Current = s.Previous
		s.Previous = nil
		s.RebootFields = nil
		s.Note = ""
	}

	problems := result.Problems
	if unhealthy != nil {
		problems = append(problems, "still failing: "+report.OneLine(unhealthy))
	}
	if len(problems) == 0 && s.Damage != nil {
		problems = []string{"an earlier update was not undone"}
	}

	if len(problems) == 0 {
		s.fail(now, v1alpha1.PhaseRolledBack, rolledBack+result.Cause)
		return
	}

	onlyChecksFail := len(result.Problems) == 0 && (s.Damage == nil || s.Unrecovered != nil)

	s.Damage = cmp.Or(s.Damage, &s.Attempt.baseline)
	list := nodeconfig.Truncate(strings.Join(problems, "; "), maxMessage/2)
	s.fail(now, v1alpha1.PhaseFailed, "rollback incomplete ("+list+") after: "+result.Cause)

	if onlyChecksFail {
		s.Unrecovered = &unrecovered{Attempt: *s.Attempt, Cause: result.Cause}
		s.Unrecovered.Attempt.Revision = nil // it is large, and the checks do not need it
		s.Unrecovered.Attempt.baseline = *s.Damage
	}
}

// conclude stores the outcome and removes the watchdog.
func (m *Manager) conclude(ctx context.Context, s *state) {
	ctx = context.WithoutCancel(ctx)
	s.Attempt = nil

	if s.Probation == nil { // an earlier agent may have stored one just before a rollback
		delete(m.probations, s.Name)
	}

	if s.lost == nil || len(s.Failures) > 0 {
		_ = m.save(ctx, s) // logged
	}

	if err := m.transaction(s.Name).Close(ctx); err != nil {
		m.Env.Log.Error("failed to remove the rollback watchdog", "target", s.Name, "err", err)
	}
	if _, unsaved := m.unsaved[s.Name]; unsaved { // the watchdog's binary has freed some space
		_ = m.save(ctx, s) // logged
	}

	m.Catalog.Invalidate(s.Name)
}

// attempt applies, verifies and commits a pending update. An error is the reason to roll back.
// Every step can be repeated, so the same code resumes after a restart or a planned boot.
func (m *Manager) attempt(ctx context.Context, s *state, tx *rollback.Transaction) error {
	if s.Attempt == nil {
		return errors.New("the agent's record of the update is lost")
	}

	r := &run{Manager: m, state: s, tx: tx, checks: m.checks(s.Attempt)}

	rebooting, err := tx.Rebooting()
	if err != nil {
		return err
	}
	if rebooting {
		return r.reboot(ctx)
	}

	if err := tx.EnsureWatchdog(ctx); err != nil {
		return err
	}

	applied, err := r.apply(ctx)
	if err != nil {
		return err
	}

	sentinel := m.sentinelTime()
	sentinelTouched := !sentinel.IsZero() && !sentinel.Equal(s.Attempt.Sentinel)

	if applied.Err != nil || sentinelTouched { // the change needs a reboot
		if s.Attempt.Grant.Disruption == v1alpha1.DisruptionReboot {
			if err := r.awaitEmptyNode(ctx); err != nil {
				return err
			}

			return errors.Join(applied.Err, r.reboot(ctx))
		}

		s.Attempt.AwaitingReboot = true
		s.Attempt.RebootFields = driftedFields(applied.Last())
		_ = m.save(ctx, s) // logged
	}

	if err := r.verify(ctx); err != nil {
		return err
	}

	if err := tx.Commit(); err != nil {
		return err
	}

	m.startProbation(s.Name, s.Probation, r.unitChecks)
	m.applied[s.Name] = applied
	return nil
}

// run is one process's work on a pending update.
type run struct {
	*Manager
	state  *state
	tx     *rollback.Transaction
	checks []Check
	// unitChecks are those for the listed units, once the change is applied.
	unitChecks []Check
}

// interrupted returns an error once the update must not continue.
func (r *run) interrupted(ctx context.Context) error {
	r.Catalog.Sync(ctx)
	c := r.Catalog.Desired(r.state.Name)
	if r.Catalog.Deleted(r.state.Name) || (c != nil && c.UID != r.state.UID) {
		return errors.New("the NodeConfig was deleted")
	}

	phase, err := r.tx.Check(ctx)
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
	_ = wait.Sleep(ctx, checkInterval) // interrupted checks ctx

	return r.interrupted(ctx)
}

// lock takes the host lock unless the watchdog has taken over, so that the agent never
// writes after a rollback.
func (r *run) lock(ctx context.Context) (func(), error) {
	unlock, err := r.Env.Lock(ctx, r.host.Tree, rollback.AgentLockHolder)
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

	checks, _ := splitSlow(r.checks)
	monitoring.Go(func() {
		for monitor.Err() == nil {
			_, _ = probe(monitor, r.tx, checks, false) // the watchdog gets the result
			_ = wait.Sleep(monitor, checkInterval)
		}
	})

	for r.Catalog.Desired(r.state.Name) == nil { // a new agent has not synced yet
		if err := r.pause(ctx); err != nil {
			return nil, err
		}
	}

	c, err := r.Catalog.Desired(r.state.Name).Writable().At(r.state.Attempt.Revision)
	if err != nil {
		return nil, err
	}

	listed := r.host.Units(c) // those of pruned objects are unknown afterwards

	h := r.host.Recording(r.tx.Log())
	h.Verifier.Interrupt = func() error { return r.interrupted(ctx) }

	if r.state.Attempt.Sensitive {
		h.Verifier.Sensitive = func(string) bool { return true }
	}

	options := drift.Options{
		Lock: r.lock,
		Hook: func(context.Context, int, drift.Step, *drift.Outcome) error { return r.interrupted(ctx) },
	}

	res := drift.Ensure(ctx, h.Target(c.Name, c), options)
	for errors.As(res.Err, new(*drift.Wait)) { // such as for the lock of a package manager
		if err := r.pause(ctx); err != nil {
			return nil, err
		}

		res = drift.Ensure(ctx, h.Target(c.Name, c), options)
	}

	if res.Err != nil && !onlyNeedsReboot(res) {
		return nil, res.Err
	}

	units, err := r.activeUnits(ctx, listed)
	units = slices.Concat(units, r.state.Attempt.Running)
	slices.Sort(units)

	for _, unit := range slices.Compact(units) {
		r.unitChecks = append(r.unitChecks, r.unitCheck(unit, h.Verifier))
	}

	return &Applied{res, h.Restarted}, err
}

func onlyNeedsReboot(res drift.Result) bool {
	needsReboot := func(err error) bool { return errors.As(err, new(*handler.RebootRequiredError)) }
	failedOtherwise := func(o drift.Outcome) bool { return o.Failed() && !needsReboot(o.Err) }

	return needsReboot(res.Err) && !slices.ContainsFunc(res.Steps, failedOtherwise)
}

// awaitEmptyNode has the controller drain the node once more. The change may have taken minutes, in
// which someone can have uncordoned it.
func (r *run) awaitEmptyNode(ctx context.Context) error {
	start := r.Env.Now()
	patience := r.state.Attempt.Rollout.ProgressDeadline() / 2
	checks, _ := splitSlow(r.checks)

	report := r.state.updating()
	report.RebootRequest = start.UnixMilli() // so that an earlier confirmation does not count
	r.publish(r.state.Name, &report)

	defer r.publish(r.state.Name, new(r.state.updating()))

	for !r.Coordinator.RebootConfirmed(report.RebootRequest) {
		if r.Env.Now().Sub(start) > patience {
			return fmt.Errorf("not rebooted, because the controller did not find the node empty within %s", patience)
		}

		// The watchdog gets any other failure. The boot could hide this one.
		if _, failure := probe(ctx, r.tx, checks, false); isDecisive(failure) {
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
	r.Env.Log.Warn("rebooting to complete the update", "target", r.state.Name)
	err := r.tx.Reboot(ctx)
	if requested, _ := r.tx.Rebooting(); requested && err != nil { // the shutdown may have killed the command
		r.Env.Log.Warn("the reboot command failed; waiting until the deadline", "target", r.state.Name, "err", err)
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
	checks, stop := r.inBackground(ctx, slices.Concat(r.unitChecks, r.checks), a.Rollout.MinReady())
	defer stop()

	var healthySince time.Time
	for {
		now := r.Env.Now()
		confirmed, failure := probe(ctx, r.tx, checks, true)
		switch {
		case isDecisive(failure):
			return failure
		case failure != nil:
			healthySince = time.Time{}
		case healthySince.IsZero():
			healthySince = now
		}

		if failure == nil && confirmed && now.Sub(healthySince) >= a.Rollout.MinReady() {
			return r.recordProof(ctx)
		}

		if err := r.pause(ctx); err != nil {
			return err
		}
	}
}

// recordProof stores what the update proves, and what it has yet to prove, before it is committed. The
// agent may die in between.
func (r *run) recordProof(ctx context.Context) error {
	s := r.state

	if r.provesNothing(ctx, s.Attempt) {
		s.Attempt.Unproven = true
	}

	s.Probation = r.newProbation(s.Attempt, r.unitChecks)

	if s.Attempt.Unproven || s.Probation != nil {
		_ = r.save(ctx, s) // logged
	}

	return r.interrupted(ctx)
}
