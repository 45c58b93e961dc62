package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// Copies runs temporary copies of jails. A copy has no network, and has its own volumes instead of the original's.
type Copies interface {
	// Prepare returns a Copy of a jail, without creating anything yet. It fails if the jail has no readiness probe that
	// could tell whether the copy works.
	Prepare(jail string) (Copy, error)

	// RemoveAll removes all copies with their volumes, including the copies that an earlier agent has left.
	RemoveAll(ctx context.Context) error
}

// A Copy is a temporary copy of a jail, on which a backup is verified or a dump is loaded.
type Copy interface {
	// Start calls restore with an empty directory for each volume that declares a backup, and starts the command.
	Start(ctx context.Context, restore func(volume, dir string) error) error

	// StartOn starts the command with dir mounted as the given volume. All other volumes are new. If seed is set, dir
	// is first filled from the image, like a new volume.
	StartOn(ctx context.Context, volume, dir string, seed bool) error

	// Exec runs a command in the copy, and fails unless the command exits with 0.
	Exec(ctx context.Context, argv []string, streams command.Streams) error

	// Stop sends the stop signal. It fails if the command has not exited by itself shortly after its grace period.
	Stop(ctx context.Context) error

	// AwaitReady waits until the readiness probe succeeds. It fails if the command exits, or if the probe still fails
	// after timeout.
	AwaitReady(ctx context.Context, timeout time.Duration) error

	// Remove removes the copy with its volumes.
	Remove(ctx context.Context) error
}

// A Verifier tests backups: it restores them into a temporary copy of their jail, and waits for the copy's readiness
// probe. It runs one test at a time for each jail. It never touches the original volumes.
type Verifier struct {
	store   *store
	backups *Backups
	locks   task.Locks // by jail
}

// Verify tests the latest backups of the jail that uses a volume. It restores the backups of all the jail's volumes
// into a [Copy], and waits for the copy's readiness probe, for at most the given timeout. It returns the backups that
// it has used.
func (v *Verifier) Verify(ctx context.Context, volume string, timeout time.Duration) ([]jailapi.Backup, error) {
	plan, err := v.store.planOf(volume)
	if err != nil {
		return nil, err
	}

	if plan.jail.Name == "" {
		return nil, driver.ErrNotFound.Withf("jail %s no longer exists, and Keel needs the jail to check that a "+
			"backup works: apply the jail first", plan.Jail)
	}

	var used []jailapi.Backup

	err = v.store.Tasks.During(ctx, CopyTimeout, func(ctx context.Context) error {
		defer v.removeLeftovers(context.WithoutCancel(ctx))

		return v.locks.With(ctx, plan.jail.Name, func() (err error) {
			tested := v.plansOf(plan.jailID())

			// A result is not recorded if the settings have changed meanwhile, because it says nothing about them. An
			// operator who has moved to a new repository may even have deleted the old one already.
			isCurrent := func() bool { return slices.EqualFunc(tested, v.plansOf(plan.jailID()), haveSameSettings) }

			used, err = v.verify(ctx, plan.jail.Name, timeout, isCurrent)

			if err != nil && v.awaitsFirstBackup(volume) {
				return err // there is no backup yet, so record no failed verification
			}

			if ctx.Err() == nil && isCurrent() {
				v.record(tested, err)
			}

			return err
		})
	})

	return used, err
}

// plansOf returns the current backup settings of a jail's volumes.
func (v *Verifier) plansOf(jail jailID) []backupPlan {
	return slices.DeleteFunc(v.store.plans(), func(plan backupPlan) bool { return plan.jailID() != jail })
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

func (v *Verifier) verify(
	ctx context.Context,
	jail string,
	timeout time.Duration,
	isCurrent func() bool,
) (used []jailapi.Backup, err error) {
	v.store.copiesInUse.RLock()
	defer v.store.copiesInUse.RUnlock()

	temporary, err := v.store.Copies.Prepare(jail)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, temporary.Remove(context.WithoutCancel(ctx))) }()

	var ends []func()

	defer func() {
		for _, end := range ends {
			end()
		}
	}()

	err = temporary.Start(ctx, func(volume, dir string) error {
		backup, err := v.extractLatest(ctx, volume, dir, &ends)
		used = append(used, backup)

		return err
	})
	if err != nil {
		return nil, err
	}

	if len(used) == 0 {
		return nil, driver.ErrNotFound.Withf("jail %s no longer declares a backup", jail)
	}

	if err := temporary.AwaitReady(ctx, timeout); err != nil {
		return nil, fmt.Errorf("jail %s does not work on backup %s: %w", jail, used[0].ID, err)
	}

	if !isCurrent() {
		return used, nil
	}

	for _, backup := range used {
		_, saveErr := v.store.metadata.Update(ctx, backup.Volume, func(l *metadata.Volume) {
			l.History.Trusted = []string{backup.ID}
			l.History.Verified = v.store.Now().UTC()
		})

		err = errors.Join(err, saveErr)
	}

	return used, err
}

// extractLatest restores the latest of a volume's own backups into dir, for a test. It takes a lock
// that keeps expired backups from being deleted meanwhile, and appends the unlock function to ends.
// The caller must call that function, even after an error.
func (v *Verifier) extractLatest(ctx context.Context, volume, dir string, ends *[]func()) (jailapi.Backup, error) {
	plan, err := v.store.planOf(volume)
	if err != nil {
		return jailapi.Backup{}, err
	}

	repository, err := v.store.repository(plan.secret())
	if err != nil {
		return jailapi.Backup{}, err
	}

	end, err := repository.lock.beginUpload(ctx)
	if err != nil {
		return jailapi.Backup{}, err
	}

	*ends = append(*ends, end)

	source, listErr := v.backups.source(ctx, plan.DeclaredBackup, volume)
	current, metadataErr := v.store.metadata.Get(volume)
	free, freeErr := v.store.Driver.Datasets.Free(ctx)

	if err := errors.Join(listErr, metadataErr, freeErr); err != nil {
		return jailapi.Backup{}, err
	}

	own := current.History.Own(current.ID, source.backups)
	if len(own) == 0 {
		return jailapi.Backup{}, driver.ErrNotFound.Withf("volume %s has no backup yet: run keel volume backup %[1]s", volume)
	}

	latest := own[len(own)-1]
	source.repository.Repository = repository.uncached // a new host would have no cache

	return describeBackup(latest, current.ID), source.extract(ctx, latest, dir, free-storage.MinFreeSpace)
}

// verifyDue returns when a backup should be verified next, or the zero value.
func (p backupPlan) verifyDue() time.Time {
	history := p.meta.History
	every, _ := p.VerifyInterval() // plans are valid

	switch {
	case every == 0 || p.jail.Name == "" || history.Last.IsZero():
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

		if _, err := v.Verify(ctx, next.Volume, copyTimeout); ctx.Err() == nil {
			v.store.Done(drift.Result{Target: "verify/" + next.Volume, Err: err})
		}
	}
}

func (v *Verifier) isDue(plan backupPlan) bool {
	now := v.store.Now()
	due := plan.verifyDue()

	if due.IsZero() || plan.jail.Trial != nil || v.backups.verifications.failureOf(plan.Volume).isPausing(now) {
		return false
	}

	if v.locks.IsHeld(plan.jail.Name) {
		return false // an operator's verification is running, and its result counts for the schedule
	}

	if v.backups.scheduler.status(plan).Last == nil {
		return false // a new repository has no backup yet
	}

	verified := plan.meta.History.Verified
	clockWentBack := verified.After(now.Add(time.Hour))

	return verified.IsZero() || !now.Before(due) || clockWentBack
}
