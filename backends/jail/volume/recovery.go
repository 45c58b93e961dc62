package volume

import (
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/restic"
)

// A BackupSecret leads to a repository.
type BackupSecret struct {
	Name string

	// Values are those of a cluster's Secret. If they are nil, the host's own Secret is used.
	Values apijail.SecretData
}

// foreignSource is backupSource for a volume that no jail has to declare.
func (b *Backups) foreignSource(ctx context.Context, volume string, secret BackupSecret) (backupSource, error) {
	if err := apijail.CheckName(volume); err != nil {
		return backupSource{}, jailapi.Invalid.Errorf("the name of volume %s %v", document.Quote(volume), err)
	}

	if secret.Name == "" {
		return backupSource{}, jailapi.Invalid.Errorf("the repository of volume %s is unknown: name its Secret with --secret",
			volume)
	}

	if secret.Values == nil {
		values, err := b.options.Secrets(secret.Name)
		if err != nil {
			return backupSource{}, jailapi.Invalid.Errorf("%v", err)
		}

		secret.Values = values
	}

	repository, err := b.options.repository(secret)
	if err != nil {
		return backupSource{}, err
	}

	backups, err := repository.List(ctx, volume)

	return backupSource{repository: repository, backups: backups}, err
}

// Find is like List, but needs no jail that declares the volume.
func (b *Backups) Find(ctx context.Context, volume string, secret BackupSecret) ([]jailapi.Backup, error) {
	source, err := b.foreignSource(ctx, volume, secret)

	return source.describe(), err
}

// Recover creates a volume from a backup, which is the latest one if id is empty. An earlier copy that no
// jail declares is replaced, and kept as a snapshot. Nothing changes until the whole backup has been read.
func (b *Backups) Recover(ctx context.Context, volume, id string, secret BackupSecret) (jailapi.Recovered, error) {
	source, err := b.foreignSource(ctx, volume, secret)
	if err != nil {
		return jailapi.Recovered{}, err
	}

	backup, err := source.choose(volume, id)
	if err != nil {
		return jailapi.Recovered{}, err
	}

	// A jail may be applied while the backup is being read.
	extract := func(ctx context.Context, dir string, budget int64) error {
		if err := b.checkRecoverable(ctx, volume); err != nil {
			return err
		}

		if err := source.extract(ctx, backup, dir, budget); err != nil {
			return err
		}

		return b.checkRecoverable(ctx, volume)
	}

	recovered := jailapi.Recovered{Backups: []jailapi.Backup{describeBackup(backup, backupRecord{})}}

	err = b.snapshots.with(ctx, recovering(), []string{volume}, func(ctx context.Context, claim *volumeClaim) error {
		kept, err := b.snapshots.importVolume(ctx, claim, true, extract)
		if err == nil {
			// A move that has failed must neither keep the jails off this content, nor delete it.
			err = b.options.store().removeFence(volume)
		}

		if err != nil || kept == "" {
			return err
		}

		recovered.Kept = map[string]string{volume: kept}

		// The retention must not take the backups of the earlier copy for those of this volume.
		return b.options.store().forgetBackup(volume)
	})

	return recovered, err
}

// checkRecoverable refuses to replace the data of a jail.
func (b *Backups) checkRecoverable(ctx context.Context, volume string) error {
	users := usersOf(b.options.Jails.List(), volume)
	if len(users) == 0 {
		return nil
	}

	datasets, err := b.options.Driver.Datasets.List(ctx)
	if err != nil {
		return err
	}

	if _, exists := datasets[Dataset(b.options.Pool, volume)]; !exists {
		return nil
	}

	return driver.ErrExists.Withf(
		"volume %s exists, and belongs to jail %s: replace its content with keel volume restore --from-backup",
		volume, strings.Join(users, " and jail "))
}

// choose returns the backup with an ID, or the latest one if that is empty.
func (s backupSource) choose(volume, id string) (restic.Backup, error) {
	if id != "" {
		return s.find(volume, id)
	}

	if len(s.backups) == 0 {
		return restic.Backup{}, driver.ErrNotFound.Withf(
			"the repository has no backup of a volume named %s: check the name and the Secret", volume)
	}

	latest, certain := jailapi.LatestBackup(s.describe(), "")
	if !certain {
		return restic.Backup{}, jailapi.Invalid.Errorf(
			"the repository has backups of several volumes named %s: give an ID from keel volume backups %[1]s", volume)
	}

	return s.find(volume, latest.ID)
}

// find returns the backup whose ID begins with id.
func (s backupSource) find(volume, id string) (restic.Backup, error) {
	index := slices.IndexFunc(s.backups, func(b restic.Backup) bool { return strings.HasPrefix(b.ID, id) })
	if index < 0 || len(id) < shortBackupID {
		return restic.Backup{}, driver.ErrNotFound.Withf(
			"volume %s has no backup %q: keel volume backups %[1]s lists them", volume, id)
	}

	return s.backups[index], nil
}
