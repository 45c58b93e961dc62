package jail

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/restic"
	"github.com/tlspu/keel/backends/jail/volumefs"
	"github.com/tlspu/keel/core/wait"
)

// BackupStatuses returns the state of the backups by volume. It waits for neither the host nor a repository.
func (m *Manager) BackupStatuses(ctx context.Context) map[string]jailapi.BackupStatus {
	statuses := map[string]jailapi.BackupStatus{}
	for _, plan := range m.backups.plans() {
		statuses[plan.volume] = m.backups.status(ctx, plan)
	}

	return statuses
}

// A backupSource is the repository of a volume, and what that has for the volume's name.
type backupSource struct {
	repository restic.Repository
	record     backupRecord
	backups    []restic.Backup
}

func (m *Manager) backupSource(ctx context.Context, volume string) (source backupSource, err error) {
	plan, err := m.backups.planOf(volume)
	if err != nil {
		return source, err
	}

	source.repository, err = m.backups.repository(plan.secret())
	if err != nil {
		return source, err
	}

	source.record, err = m.backups.series(ctx, volume)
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
		err := s.repository.Read(ctx, backup.ID, func(archive io.Reader) error {
			return volumefs.Import(ctx, archive, dir, budget)
		})
		if err != nil {
			return err
		}
	}

	return volumefs.SetOwner(dir, backup.Root.UID, backup.Root.GID, backup.Root.Mode)
}

// Backups returns those of all volumes with this name in the volume's repository, the oldest first.
// ErrNotFound: no jail declares a backup for it. Like the other methods, it may return restic.ErrFailed.
func (m *Manager) Backups(ctx context.Context, volume string) ([]jailapi.Backup, error) {
	source, err := m.backupSource(ctx, volume)

	return source.describe(), err
}

// TakeBackup backs up a volume at once, with the other volumes of its jail that declare a backup.
func (m *Manager) TakeBackup(ctx context.Context, volume string) (made []jailapi.Backup, err error) {
	wanted, err := m.backups.planOf(volume)
	if err != nil {
		return nil, err
	}

	plans := slices.DeleteFunc(m.backups.plans(), func(plan backupPlan) bool {
		return plan.jail.name() != wanted.jail.name()
	})

	err = m.tasks.During(ctx, copyTimeout, func(ctx context.Context) error {
		var claim *volumeClaim

		// A backup that is running may lack what the operator wants to save, so this one follows it.
		err := wait.Poll{Interval: 200 * time.Millisecond}.Until(ctx, func() (bool, error) {
			claim, _ = m.backups.claim(plans) // the only error is that it is busy
			return claim != nil, nil
		})
		if err != nil {
			return err
		}
		defer claim.release()

		made, err = m.backups.backUp(ctx, plans)

		return err
	})

	return made, err
}

// RestoreBackup is like RestoreVolume, for one of the volume's Backups. Nothing changes until all of that has
// been read.
func (m *Manager) RestoreBackup(ctx context.Context, volume, id string) (restored jailapi.Restored, err error) {
	source, err := m.backupSource(ctx, volume)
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

	err = m.withUnfenced(ctx, "a restore", restored.Volumes, func(ctx context.Context, claim *volumeClaim) (err error) {
		restored.Kept, err = m.importVolume(ctx, claim, true, extract)
		return err
	})

	return restored, err
}
