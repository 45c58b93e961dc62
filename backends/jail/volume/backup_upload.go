package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/filework"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/restic"
	"github.com/tlspu/keel/backends/jail/volumefs"
)

// backUp stores volumes of one jail as they are at one instant. The caller has their slots.
func (b *backupScheduler) backUp(ctx context.Context, plans []backupPlan) (made []jailapi.Backup, err error) {
	running := ctx

	ctx, cancel := context.WithTimeout(ctx, CopyTimeout)
	defer cancel()
	defer b.snapshots.prune(context.WithoutCancel(ctx))

	indexes := b.parents.beginIndexes(ctx, plans)

	captured, unpin, captureErr := b.capture(ctx, plans)
	if captureErr == nil {
		defer unpin()
	}

	for volume, index := range indexes {
		indexes[volume] = filework.EndIndex(ctx, index)
	}

	results := map[string]error{}

	for _, plan := range plans {
		results[plan.Volume] = captureErr

		if captureErr == nil {
			var backup jailapi.Backup

			backup, results[plan.Volume] = b.store(ctx, plan, captured, indexes[plan.Volume])
			if backup.ID != "" {
				made = append(made, backup)
			}
		}
	}

	for _, plan := range plans {
		result := results[plan.Volume]

		// The last instant that all volumes have must stay until they have another one.
		holdsBack := func(other backupPlan) bool {
			return other.sharesSchedule(plan) && results[other.Volume] != nil
		}

		if !slices.ContainsFunc(plans, holdsBack) {
			result = b.applyRetention(ctx, plan)
		}

		if running.Err() == nil {
			b.note(plan, result)
		}

		if !errors.Is(result, errUploading) {
			err = errors.Join(err, result)
		}
	}

	if captureErr != nil {
		return nil, captureErr
	}

	return made, err
}

// A capturedVolumes is the temporary snapshot of a backup.
type capturedVolumes struct {
	snapshot string
	taken    time.Time
	dated    time.Time // the time that its backups get
}

// dateOf returns the time for the backups of a snapshot. It is later than that of the earlier ones, even if the
// clock has gone back: the retention would otherwise remove the newest, and a recovery would pass it over.
func (b *backupScheduler) dateOf(plans []backupPlan, taken time.Time) time.Time {
	dated := taken

	for _, plan := range plans {
		record, _ := b.options.store().loadBackup(plan.Volume) // its backup reports the error

		for _, earlier := range []time.Time{record.Last, record.Dated} {
			if !dated.After(earlier) {
				dated = earlier.Add(time.Second)
			}
		}
	}

	return dated
}

// capture takes a temporary snapshot, which stays until unpin is called.
func (b *backupScheduler) capture(ctx context.Context, plans []backupPlan) (capturedVolumes, func(), error) {
	var volumes []string
	for _, plan := range plans {
		volumes = append(volumes, plan.Volume)
	}

	claim, err := b.guard.acquire(ctx, backingUp(), volumes...)
	if err != nil {
		return capturedVolumes{}, nil, err
	}
	defer claim.release()

	taken, err := b.snapshots.take(ctx, causeTransfer, volumes, b.options.BackupPause)
	if errors.Is(err, driver.ErrPauseExceeded) {
		err = fmt.Errorf("its snapshot needs a longer pause than %s: raise the agent's --backup-max-pause",
			b.options.BackupPause)
	}

	if err != nil {
		return capturedVolumes{}, nil, err
	}

	// The name may be ahead of the clock.
	now := b.options.Now().UTC().Truncate(time.Second)
	captured := capturedVolumes{snapshot: taken.Name, taken: now, dated: b.dateOf(plans, now)}

	return captured, b.snapshots.pin(taken.Name), nil
}

// store backs up one volume of a snapshot. It returns the backup even if it cannot record that.
func (b *backupScheduler) store(
	ctx context.Context, plan backupPlan, captured capturedVolumes, index *volumefs.Index,
) (jailapi.Backup, error) {
	repository, err := b.options.repository(plan.secret())
	if err != nil {
		return jailapi.Backup{}, err
	}

	record, err := b.series(ctx, plan.Volume)
	if err != nil {
		return jailapi.Backup{}, err
	}

	end, err := b.turnsOf(repository).beginUpload(ctx)
	if err != nil {
		return jailapi.Backup{}, err
	}
	defer end()

	backup := restic.Backup{Volume: plan.Volume, Series: record.Series, Host: b.options.Node, Created: captured.dated}
	fingerprint := repository.fingerprint
	dataset := Dataset(b.options.Pool, plan.Volume)

	backup.Parent = b.parents.take(plan.Volume, fingerprint, index)

	err = b.options.Driver.Snapshots.Read(ctx, captured.snapshot, dataset, func(dir string) (err error) {
		backup.Root.UID, backup.Root.GID, backup.Root.Mode, err = volumefs.Owner(dir)
		if err != nil {
			return err
		}

		backup.Root.Xattrs, err = volumefs.Xattrs(dir)
		if err != nil {
			return err
		}

		backup.ID, record.Bytes, err = repository.Store(ctx, dir, backup)

		// A repository that had a backup and is gone may only be unmounted. A new one would hide that.
		if !errors.Is(err, restic.ErrMissing) || record.Repository == fingerprint {
			return err
		}

		if err := b.create(ctx, repository); err != nil {
			return err
		}

		backup.ID, record.Bytes, err = repository.Store(ctx, dir, backup)

		return err
	})
	if err != nil {
		return jailapi.Backup{}, err
	}

	b.parents.put(plan.Volume, backupParent{id: backup.ID, repository: fingerprint, index: index})

	record.Repository = fingerprint
	record.Last = captured.taken
	record.Dated = time.Time{}

	if captured.dated.After(captured.taken) {
		record.Dated = captured.dated
	}

	return describeBackup(backup, record), b.options.store().saveBackup(ctx, plan.Volume, record)
}

// create makes a repository. The replicas of a new Service all find theirs missing at the same time.
func (b *backupScheduler) create(ctx context.Context, repository allowedRepository) error {
	return b.turnsOf(repository).exclusive.With(ctx, func() error {
		if b.options.WithLease == nil {
			return repository.Create(ctx)
		}

		return b.options.WithLease(ctx, repository.fingerprint, repository.Create)
	})
}

// applyRetention removes the backups of a volume that its plan does not keep.
func (b *backupScheduler) applyRetention(ctx context.Context, plan backupPlan) error {
	repository, repositoryErr := b.options.repository(plan.secret())
	record, recordErr := b.series(ctx, plan.Volume)

	err := errors.Join(repositoryErr, recordErr)
	if err == nil {
		err = b.turnsOf(repository).alone(ctx, func() error {
			return repository.Forget(ctx, record.Series, plan.Keep)
		})
	}

	if err != nil {
		return fmt.Errorf("%w: %w", errRetention, err)
	}

	return nil
}

// shortBackupID is the length of the IDs that restic prints.
const shortBackupID = 8

func describeBackup(backup restic.Backup, record backupRecord) jailapi.Backup {
	return jailapi.Backup{
		ID:      backup.ID[:shortBackupID],
		Volume:  backup.Volume,
		Created: backup.Created,
		Host:    backup.Host,
		Series:  backup.Series,
		Own:     backup.Series == record.Series && record.Series != "",
	}
}

func (b *backupScheduler) turnsOf(repository allowedRepository) *repositoryTurns {
	b.mu.Lock()
	defer b.mu.Unlock()

	fingerprint := repository.fingerprint
	if b.repositories[fingerprint] == nil {
		b.repositories[fingerprint] = &repositoryTurns{exclusive: task.NewLock()}
	}

	return b.repositories[fingerprint]
}
