package update

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/health"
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
	watchdog := m.store.watchdog(s.Name)
	units := m.host.Units(c)
	s.Probation = nil

	allUnits := units.All()
	a.RemovesSecret = m.host.RemovesSecret(c)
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
		AllowLockout:     c.AllowLockout,
		Journals:         nodeconfig.Journals(s.Name),
	}

	a.baseline, err = m.health.takeBaseline(ctx, s, m.host.RequiredUnits(c))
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

		if err := m.store.save(ctx, s); err != nil {
			return err
		}

		return watchdog.BeginRevert(ctx, u, "the rollout failed on another node, or was undone")
	}

	a.Sentinel = m.sentinelTime()
	s.GrantID = 0
	if err := m.store.save(ctx, s); err != nil {
		return err
	}

	return watchdog.Begin(ctx, u)
}

// complete drives a transaction to its end and records the outcome. If ctx is cancelled, it
// leaves the transaction to the watchdog and the next agent.
func (m *Manager) complete(ctx context.Context, s *state) {
	if s.Attempt != nil {
		m.publish(s.Name, new(s.updating()))
	}

	watchdog := m.store.watchdog(s.Name)
	lastErr := ""
	for ctx.Err() == nil {
		phase, err := watchdog.Phase()
		switch {
		case err != nil:
			// Logged below, and retried.
		case phase == rollback.Pending:
			if cause := m.attempt(ctx, s, watchdog); cause != nil && ctx.Err() == nil {
				err = watchdog.Abort(ctx, health.Describe(cause))
			}
		case phase == rollback.Aborted:
			m.Catalog.Sync(ctx)
			if watchdog.EnsureWatchdog(ctx) != nil {
				err = watchdog.Revert(ctx)
			}
		default:
			var unhealthy error
			if phase == rollback.Reverted && s.Attempt != nil && len(watchdog.Result().Problems) == 0 {
				unhealthy = m.awaitRecovery(ctx, s.Attempt)
				if ctx.Err() != nil {
					return
				}
			}

			m.record(ctx, s, watchdog, phase, unhealthy)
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

// record transfers the outcome of a transaction to the state. unhealthy is a check that
// still fails after a rollback.
func (m *Manager) record(ctx context.Context, s *state, watchdog *rollback.Watchdog, phase rollback.Phase, unhealthy error) {
	if s.Attempt == nil || phase == rollback.Idle { // already recorded, or never begun
		return
	}

	if phase != rollback.Committed {
		s.recordRollback(m.Env.Now(), watchdog.Result(), unhealthy)
		return
	}

	removesSecret := s.Attempt.RemovesSecret
	if removesSecret {
		m.discardUndoLog(ctx, watchdog)
	}

	s.commit(m.Env.Now(), irreversibleChanges(watchdog))

	if removesSecret {
		s.Previous = nil
	}

	m.applied[s.Name] = cmp.Or(m.applied[s.Name], &Applied{})
	m.Env.Log.Info("update committed", "target", s.Name, "revision", s.Current.ID)
}

// discardUndoLog gives up the way back from a committed update, because it holds copies of a Secret's files.
func (m *Manager) discardUndoLog(ctx context.Context, watchdog *rollback.Watchdog) {
	err := watchdog.Log().Clear()
	if err == nil {
		record := host.UndoRecord{Irreversible: "the whole update, because it removed a Secret's file"}
		err = watchdog.Log().Record(ctx, host.Change{UndoRecord: record})
	}

	if err != nil {
		m.Env.Log.Error("failed to remove the copies of a Secret's file", "err", err)
	}
}

// irreversibleChanges names what a rollback of a committed transaction would leave in place.
func irreversibleChanges(watchdog *rollback.Watchdog) (changes []string) {
	records, err := watchdog.Log().Records()
	if err != nil {
		return []string{"unknown, because the undo log is unreadable"}
	}

	for _, record := range records {
		if record.Irreversible != "" && !record.Void {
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
		m.aftercare.endProbation(s.Name)
	}

	if s.lost == nil || len(s.Failures) > 0 {
		_ = m.store.save(ctx, s) // logged
	}

	if err := m.store.watchdog(s.Name).Close(ctx); err != nil {
		m.Env.Log.Error("failed to remove the rollback watchdog", "target", s.Name, "err", err)
	}
	if _, unsaved := m.store.unsaved[s.Name]; unsaved { // the watchdog's binary has freed some space
		_ = m.store.save(ctx, s) // logged
	}

	m.Catalog.Invalidate(s.Name)
}

// attempt applies, verifies and commits a pending update. An error is the reason to roll back.
// Every step can be repeated, so the same code resumes after a restart or a planned boot.
func (m *Manager) attempt(ctx context.Context, s *state, watchdog *rollback.Watchdog) error {
	if s.Attempt == nil {
		return errors.New("the agent's record of the update is lost")
	}

	r := &run{manager: m, state: s, watchdog: watchdog, checks: m.health.checks(s.Attempt)}

	rebooting, err := watchdog.Rebooting()
	if err != nil {
		return err
	}
	if rebooting {
		return r.reboot(ctx)
	}

	if err := watchdog.EnsureWatchdog(ctx); err != nil {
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
		_ = m.store.save(ctx, s) // logged
	}

	if err := r.verify(ctx); err != nil {
		return err
	}

	if err := watchdog.Commit(); err != nil {
		return err
	}

	m.aftercare.startProbation(s.Name, s.Probation, r.unitChecks)
	m.applied[s.Name] = applied
	return nil
}

// awaitRecovery verifies the effect of a rollback: the checks that passed before the update
// must pass again.
func (m *Manager) awaitRecovery(ctx context.Context, a *attempt) error {
	return health.AwaitRecovery(ctx, m.health.checks(a), a.Rollout.ProgressDeadline(), m.Env.Now, m.Catalog.Sync)
}

// newProbation returns the probation of an update that is about to commit, or nil if it needs none.
func (m *Manager) newProbation(a *attempt, unitChecks []health.Check) *probationRecord {
	if m.Coordinator == nil || len(unitChecks) == 0 {
		return nil
	}

	record := &probationRecord{
		Checksum:  a.Revision.Checksum,
		Until:     m.Env.Now().Add(a.Rollout.ProgressDeadline()),
		Boot:      bootOf(m.Env.Root),
		Sensitive: a.Sensitive,
	}

	for _, c := range unitChecks {
		record.Units = append(record.Units, c.Name)
	}

	return record
}
