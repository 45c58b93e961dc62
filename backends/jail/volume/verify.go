package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// A Verifier tests backups; see verification. It tests the volumes of a Compose application together, and otherwise
// those of one jail. It runs one test at a time for each such group, and never touches the original volumes.
type Verifier struct {
	store   *store
	backups *Backups
	locks   task.Locks // by backupPlan.group
}

// group returns the same text for the volumes that are verified together.
func (p backupPlan) group() string {
	if p.jail.Application != "" {
		return "application " + p.jail.Application
	}

	return fmt.Sprint("jail ", p.jailID())
}

// Verify tests the latest backups of a volume and of the other volumes in its group. A copy of a jail may take the
// given timeout to become ready. Verify returns the backups that it has tested.
func (v *Verifier) Verify(ctx context.Context, volume string, timeout time.Duration) ([]jailapi.Backup, error) {
	return v.verify(ctx, volume, &verification{timeout: timeout})
}

func (v *Verifier) verify(ctx context.Context, volume string, test *verification) (used []jailapi.Backup, err error) {
	plan, err := v.store.planOf(volume)
	if err != nil {
		return nil, err
	}

	err = v.store.Tasks.During(ctx, CopyTimeout, func(ctx context.Context) error {
		defer v.removeLeftovers(context.WithoutCancel(ctx))

		return v.locks.With(ctx, plan.group(), func() error {
			began := v.store.Now()

			test.store = v.store
			test.requested = plan
			test.plans = v.groupOf(plan)

			err := test.run(ctx)

			// A result is not recorded if the settings have changed meanwhile, because it says nothing about them. An
			// operator who has moved to a new repository may even have deleted the old one already.
			isCurrent := slices.EqualFunc(test.plans, v.groupOf(plan), haveSameSettings)

			if err == nil {
				used = test.describe()
			}

			if ctx.Err() != nil || !isCurrent || (err != nil && v.awaitsFirstBackup(volume)) {
				return err
			}

			if err == nil {
				err = test.save(ctx, v.store.Now().Sub(began))
			}

			v.record(slices.DeleteFunc(test.plans, test.skips), err)

			return err
		})
	})

	return used, err
}

// groupOf returns the current backup settings of the volumes that are verified together with one.
func (v *Verifier) groupOf(one backupPlan) []backupPlan {
	return slices.DeleteFunc(v.store.plans(), func(plan backupPlan) bool { return plan.group() != one.group() })
}

func haveSameSettings(a, b backupPlan) bool { return a.settings() == b.settings() }

// record stores the result of a verification of the given volumes.
func (v *Verifier) record(tested []backupPlan, err error) {
	for _, plan := range tested {
		v.backups.verifications.record(plan, err, v.store.Now())
	}
}

// awaitsFirstBackup reports whether a volume has never been backed up. It reads the metadata again, because the first
// backup may have completed during the verification.
func (v *Verifier) awaitsFirstBackup(volume string) bool {
	current, err := v.store.metadata.Get(volume)

	return err == nil && current.History.Last.IsZero()
}

// removeLeftovers removes the temporary jails and volumes that earlier backup tests have left
// behind, for example because the agent was killed. It does nothing while any such jail is in use.
func (v *Verifier) removeLeftovers(ctx context.Context) {
	if !v.store.copiesInUse.TryLock() {
		return
	}
	defer v.store.copiesInUse.Unlock()

	if err := v.store.Copies.RemoveAll(ctx); err != nil {
		v.store.Done(drift.Result{Target: "verify", Err: err})
	}
}

// verifyDue returns when a backup should be verified next, or the zero value.
func (p backupPlan) verifyDue() time.Time {
	history := p.meta.History
	every, _ := p.VerifyInterval() // plans are valid

	switch {
	case every == 0 || history.Last.IsZero():
		return time.Time{}
	case history.Verified.IsZero():
		return cmp.Or(history.Since, p.meta.Since)
	default:
		return history.Verified.Add(every)
	}
}

// run verifies the backups that are due, until ctx is done. It runs one verification at a time, because each needs the
// resources for a whole jail.
func (v *Verifier) run(ctx context.Context) {
	v.removeLeftovers(ctx)

	for wait.Sleep(ctx, interval) == nil {
		due := slices.DeleteFunc(v.store.activePlans(), func(plan backupPlan) bool { return !v.isDue(plan) })
		if len(due) == 0 {
			continue
		}

		// Choose the earliest retry time, so that a verification that keeps failing does not starve the others.
		retry := func(plan backupPlan) time.Time { return v.backups.verifications.failureOf(plan.Volume).retry }
		next := slices.MinFunc(due, func(a, b backupPlan) int { return retry(a).Compare(retry(b)) })

		if _, err := v.verify(ctx, next.Volume, &verification{timeout: copyTimeout, isScheduled: true}); ctx.Err() == nil {
			v.store.Done(drift.Result{Target: "verify/" + next.Volume, Err: err})
		}
	}
}

func (v *Verifier) isDue(plan backupPlan) bool {
	now := v.store.Now()
	due := plan.verifyDue()

	failure := v.backups.verifications.failureOf(plan.Volume)

	// After damage, only a new backup is worth a verification, which would otherwise keep the repair waiting.
	isDamaged := errors.Is(failure.err, errDamaged)
	failedAt := failure.retry.Add(-failure.pause).Truncate(time.Second)
	awaitsBackup := isDamaged && plan.meta.History.Last.Before(failedAt) && !failedAt.After(now)
	isRepaired := isDamaged && plan.meta.History.Damage.Repository == ""

	if due.IsZero() || awaitsBackup || (failure.isPausing(now) && !isRepaired) {
		return false
	}

	if v.locks.IsHeld(plan.group()) {
		return false // an operator's verification is running, and its result counts for the schedule
	}

	if v.backups.scheduler.status(plan).Last == nil {
		return false // a new repository has no backup yet
	}

	verified := plan.meta.History.Verified
	clockWentBack := verified.After(now.Add(time.Hour))

	return (verified.IsZero() || !now.Before(due) || clockWentBack) && v.hasSettled(plan)
}

// hasSettled reports whether a verification would find the group of a volume as it is going to stay. A first
// verification would otherwise leave out the jails that are still starting, and the volumes that await their first
// backup.
func (v *Verifier) hasSettled(plan backupPlan) bool {
	isPatient := v.store.Now().Sub(plan.verifyDue()).Abs() < readinessTimeout

	for _, jail := range v.store.Jails.List() {
		isMember := jail.Name == plan.jail.Name || (jail.Application != "" && jail.Application == plan.jail.Application)
		isStarting := (jail.Running && !jail.Ready) || len(jail.Awaited) > 0

		if isMember && (jail.Trial != nil || (isStarting && isPatient)) {
			return false
		}
	}

	return !isPatient || !slices.ContainsFunc(v.groupOf(plan), v.backups.scheduler.isUntried)
}
