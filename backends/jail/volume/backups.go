package volume

import (
	"context"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/restic"
	"github.com/tlspu/keel/backends/jail/volumefs"
	"github.com/tlspu/keel/core/wait"
)

// Backups serves the requests for backups, and restores and recovers volumes from them.
type Backups struct {
	options   *Options
	snapshots *snapshotter
	scheduler *backupScheduler
}

// Statuses returns the state of the backups by volume. It waits for neither the host nor a repository.
func (b *Backups) Statuses(ctx context.Context) map[string]jailapi.BackupStatus {
	statuses := map[string]jailapi.BackupStatus{}
	for _, plan := range b.scheduler.plans() {
		statuses[plan.Volume] = b.scheduler.status(ctx, plan)
	}

	return statuses
}

// A backupSource is the repository of a volume, and what that has for the volume's name.
type backupSource struct {
	repository allowedRepository
	record     backupRecord
	backups    []restic.Backup
}

func (b *Backups) backupSource(ctx context.Context, volume string) (source backupSource, err error) {
	plan, err := b.scheduler.planOf(volume)
	if err != nil {
		return source, err
	}

	source.repository, err = b.options.repository(plan.secret())
	if err != nil {
		return source, err
	}

	source.record, err = b.scheduler.series(ctx, volume)
	if err != nil {
		return source, err
	}

	source.backups, err = source.repository.List(ctx, volume)

	return source, err
}

func (s backupSource) describe() []jailapi.Backup {
	list := []jailapi.Backup{}
	for _, backup := range s.backups {
		list = append(list, describeBackup(backup, s.record))
	}

	return list
}

// extract fills a directory with a backup that needs at most budget bytes.
func (s backupSource) extract(ctx context.Context, backup restic.Backup, dir string, budget int64) error {
	if !backup.Empty {
		if err := s.repository.Restore(ctx, backup, dir, budget); err != nil {
			return err
		}
	}

	if err := volumefs.SetXattrs(dir, backup.Root.Xattrs); err != nil {
		return err
	}

	return volumefs.SetOwner(dir, backup.Root.UID, backup.Root.GID, backup.Root.Mode)
}

// List returns those of all volumes with this name in the volume's repository, the oldest first.
// ErrNotFound: no jail declares a backup for it. Like the other methods, it may return restic.ErrFailed.
func (b *Backups) List(ctx context.Context, volume string) ([]jailapi.Backup, error) {
	source, err := b.backupSource(ctx, volume)

	return source.describe(), err
}

// Take backs up a volume at once, with the other volumes of its jail that declare a backup.
func (b *Backups) Take(ctx context.Context, volume string) (made []jailapi.Backup, err error) {
	wanted, err := b.scheduler.planOf(volume)
	if err != nil {
		return nil, err
	}

	plans := slices.DeleteFunc(b.scheduler.plans(), func(plan backupPlan) bool {
		return plan.jail.Name != wanted.jail.Name
	})

	err = b.options.Tasks.During(ctx, CopyTimeout, func(ctx context.Context) error {
		var claim *volumeClaim

		// A backup that is running may lack what the operator wants to save, so this one follows it.
		err := wait.Poll{Interval: 200 * time.Millisecond}.Until(ctx, func() (bool, error) {
			claim, _ = b.scheduler.guard.claimBackupSlots(plans) // the only error is that it is busy
			return claim != nil, nil
		})
		if err != nil {
			return err
		}
		defer claim.release()

		made, err = b.scheduler.backUp(ctx, plans)

		return err
	})

	return made, err
}

// Restore is like Snapshots.Restore, for one of the volume's backups. Nothing changes until all of that has
// been read.
func (b *Backups) Restore(ctx context.Context, volume, id string) (restored jailapi.Restored, err error) {
	source, err := b.backupSource(ctx, volume)
	if err != nil {
		return restored, err
	}

	backup, err := source.find(volume, id)
	if err != nil {
		return restored, err
	}

	extract := func(ctx context.Context, dir string, budget int64) error {
		return source.extract(ctx, backup, dir, budget)
	}

	restored.Volumes = []string{volume}

	restore := func(ctx context.Context, claim *volumeClaim) (err error) {
		restored.Kept, err = b.snapshots.importVolume(ctx, claim, true, extract)
		return err
	}

	err = b.snapshots.with(ctx, replacing("a restore"), restored.Volumes, restore)

	return restored, err
}
