package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// Backups takes, lists and restores the restic backups of a host's volumes.
type Backups struct {
	store          *store
	snapshots      *snapshotter
	scheduler      *backupScheduler
	backgroundJobs *backgroundJobs

	verifications attempts
}

// Statuses returns the state of the backups by volume. It waits for neither the host nor a repository.
func (b *Backups) Statuses() map[string]jailapi.BackupStatus {
	statuses := map[string]jailapi.BackupStatus{}

	for _, plan := range b.store.activePlans() {
		status := b.scheduler.status(plan)
		status.Verified = plan.meta.History.Verified
		status.VerifyDue = plan.verifyDue()
		status.VerifyError = report.OneLine(b.verifications.failureOf(plan.Volume).err)

		statuses[plan.Volume] = status
	}

	return statuses
}

// A backupSource is the repository of a volume, and what that has for the volume's name.
type backupSource struct {
	store      *store
	declared   DeclaredBackup
	repository allowedRepository
	backups    []restic.Backup
}

// declared returns the backup of a volume, which may be one that a jail waits for.
func (b *Backups) declared(volume string) (DeclaredBackup, error) {
	plan, err := b.store.planOf(volume)

	if awaited, waits := b.backgroundJobs.declared(volume); waits && (err != nil || plan.Values == nil) {
		return awaited, nil
	}

	return plan.DeclaredBackup, err
}

// source lists the backups of a volume. If only one is wanted, an earlier list that has it will do, because a backup
// never changes.
func (b *Backups) source(ctx context.Context, declared DeclaredBackup, wanted string) (source backupSource, err error) {
	source = backupSource{store: b.store, declared: declared}

	source.repository, err = b.store.repository(declared.secret())
	if err != nil {
		return source, err
	}

	if earlier := source.repository.lock.listed.Load(); earlier != nil {
		source.backups = *earlier

		if _, err := source.find(wanted); err == nil {
			return source, nil
		}
	}

	source.backups, err = source.repository.List(ctx, declared.Volume)
	source.repository.lock.listed.Store(new(source.backups))

	// One damaged backup must not hide the others.
	if _, findErr := source.find(wanted); findErr == nil {
		return source, nil
	}

	return source, err
}

// describe takes the metadata of the volume that the host has, or the zero value.
func (s backupSource) describe(own metadata.Volume) []jailapi.Backup {
	list := []jailapi.Backup{}
	for _, backup := range s.backups {
		list = append(list, describeBackup(backup, own.ID))
	}

	return list
}

// find returns the backup whose ID begins with id.
func (s backupSource) find(id string) (restic.Backup, error) {
	volume := s.declared.Volume

	for _, backup := range s.backups {
		if backup.Volume == volume && strings.HasPrefix(backup.ID, id) && strings.HasPrefix(id, backup.ShortID()) {
			return backup, nil
		}
	}

	return restic.Backup{}, driver.ErrNotFound.Withf("volume %s has no backup %q: keel volume backups %[1]s lists them",
		volume, id)
}

// extract fills a directory with a backup that needs at most budget bytes.
func (s backupSource) extract(ctx context.Context, backup restic.Backup, dir string, budget int64) error {
	end, err := s.repository.lock.beginUpload(ctx)
	if err != nil {
		return err
	}
	defer end()

	if backup.Dump {
		return restic.WithinBudget(ctx, dir, budget, func(ctx context.Context) error { return s.loadDump(ctx, backup, dir) })
	}

	if err := s.repository.Restore(ctx, backup, dir, budget); err != nil {
		return err
	}

	return volumefs.SetOwner(dir, backup.Root.UID, backup.Root.GID, backup.Root.Mode)
}

// List returns the backups in a volume's repository that have its name, the oldest first. ErrNotFound: it has no backup
// plan. Like the other methods, it may return restic.ErrFailed.
func (b *Backups) List(ctx context.Context, volume string) ([]jailapi.Backup, error) {
	declared, err := b.declared(volume)
	if err != nil {
		return nil, err
	}

	source, err := b.source(ctx, declared, "")

	return source.describe(b.store.metadata.Known()[volume]), err
}

// checkNone fails unless a repository answers that it has no backup with the name of a new volume.
func (b *Backups) checkNone(ctx context.Context, declared DeclaredBackup) error {
	source, err := b.source(ctx, declared, "")

	// restic says the same of one that it cannot reach, but then cannot create it either.
	if errors.Is(err, restic.ErrMissing) {
		err = b.store.createRepository(ctx, source.repository)
		if err == nil {
			source, err = b.source(ctx, declared, "")
		}
	}

	if err != nil {
		return fmt.Errorf("volume %s is new here, and may have backups: %w: repair that", declared.Volume, err)
	}

	if len(source.backups) == 0 {
		return nil
	}

	return jailapi.Conflict.Errorf("volume %s is new here, but has backups up to %s: restore it with keel volume recover %[1]s",
		declared.Volume, source.backups[len(source.backups)-1].Created.Format(time.RFC3339))
}

// Take backs up a volume at once, with the other volumes of its jail that have a backup. No retention removes these.
func (b *Backups) Take(ctx context.Context, volume string) (made []jailapi.Backup, err error) {
	b.store.savePlans(ctx)

	wanted, err := b.store.planOf(volume)
	if err != nil {
		return nil, err
	}

	if !wanted.isActive() {
		return nil, cmp.Or(checkComplete(volume, wanted.meta), wanted.meta.CheckCurrent(volume))
	}

	plans := slices.DeleteFunc(b.store.activePlans(), func(plan backupPlan) bool { return plan.Jail != wanted.Jail })

	err = b.store.Tasks.During(ctx, CopyTimeout, func(ctx context.Context) error {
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

		made, err = b.scheduler.backUp(ctx, plans, true)

		return err
	})

	return made, err
}

// Restore is like Snapshots.Restore, for one of the volume's backups. Nothing changes until all of that has
// been read.
func (b *Backups) Restore(ctx context.Context, volume, id string) (jailapi.Restored, error) {
	declared, err := b.declared(volume)
	if err != nil {
		return jailapi.Restored{}, err
	}

	exists, err := b.store.hasVolume(ctx, volume)
	if err != nil {
		return jailapi.Restored{}, err
	}

	if !exists {
		return jailapi.Restored{}, driver.ErrNotFound.Withf("volume %s is missing: use keel volume recover %[1]s %s", volume, id)
	}

	return b.restore(ctx, replacing("a restore"), declared, id)
}

// load restores the backup that a recovery has left to the first start.
func (b *Backups) load(ctx context.Context, declared DeclaredBackup, id string) error {
	_, err := b.restore(ctx, loading(), declared, id)

	return err
}

func (b *Backups) restore(ctx context.Context, op operation, declared DeclaredBackup, id string) (jailapi.Restored, error) {
	restored := jailapi.Restored{Volumes: []string{declared.Volume}}

	source, err := b.source(ctx, declared, id)
	if err != nil {
		return restored, err
	}

	backup, err := source.find(id)
	if err != nil {
		return restored, err
	}

	extract := func(ctx context.Context, dir string, budget int64) error {
		return source.extract(ctx, backup, dir, budget)
	}

	err = b.snapshots.with(ctx, op, restored.Volumes, func(ctx context.Context, claim *volumeClaim) (err error) {
		// An operator may have restored something else meanwhile.
		if current, err := b.store.metadata.Get(declared.Volume); op == loading() && current.Unloaded != id {
			return err
		}

		restored.Kept, err = b.snapshots.importVolume(ctx, claim, metadata.New(b.store.Now()), true, extract)

		if err == nil && op == loading() {
			b.snapshots.destroyIfEmpty(ctx, restored.Kept, declared.Volume)
		}

		return err
	})

	return restored, err
}
