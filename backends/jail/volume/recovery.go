package volume

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// A BackupSecret holds the location and the credentials of a restic repository. The zero value means the repository
// that is declared for the volume.
type BackupSecret struct {
	Name string

	// Values holds the Secret's values, if a control plane has sent them. If they are nil, the host's own Secret is used.
	Values apijail.SecretData
}

// foreignSource lists the backups of a volume that no jail has to declare.
func (b *Backups) foreignSource(ctx context.Context, volume string, secret BackupSecret) (backupSource, error) {
	declared, err := b.declared(volume)
	declared.Volume = volume

	switch {
	case secret.Name == "" && err != nil:
		return backupSource{}, jailapi.Invalid.Errorf("the repository of volume %s is unknown: name its Secret with --secret",
			volume)
	case secret.Name == "":
		secret = declared.secret()
	case secret.Values == nil:
		secret.Values, err = b.store.Secrets(secret.Name)
		if err != nil {
			return backupSource{}, jailapi.Invalid.Errorf("%v", err)
		}
	}

	declared.Secret = secret.Name
	declared.Values = secret.Values

	return b.source(ctx, declared, "")
}

func checkName(volume string) error {
	if err := apijail.CheckName(volume); err != nil {
		return jailapi.Invalid.Errorf("the name of volume %s %v", document.Quote(volume), err)
	}

	return nil
}

// Find is like List, but needs no backup plan. It also takes [jailapi.AllVolumes].
func (b *Backups) Find(ctx context.Context, volume string, secret BackupSecret) ([]jailapi.Backup, error) {
	if err := checkName(volume); err != nil && volume != jailapi.AllVolumes {
		return nil, err
	}

	source, err := b.foreignSource(ctx, volume, secret)

	return source.describe(metadata.Volume{}), err
}

// A Recovery is a request to create a volume from a backup.
type Recovery struct {
	Volume string
	Backup string // empty: the latest
	Secret BackupSecret

	// Epoch is set by a control plane. The copy gets at least that, and is pending until it is assigned.
	Epoch uint64
}

// Recover continues a volume from a backup, at a new epoch. An earlier copy that no jail can use is replaced, and kept
// as a snapshot. Nothing changes until the whole backup has been read, but a dump is only read when its jail starts.
func (b *Backups) Recover(ctx context.Context, r Recovery) (recovered jailapi.Recovered, err error) {
	if err := checkName(r.Volume); err != nil {
		return recovered, err
	}

	source, err := b.foreignSource(ctx, r.Volume, r.Secret)
	if _, findErr := source.find(r.Backup); err != nil && findErr != nil { // another backup may be damaged
		return recovered, err
	}

	backup, err := source.choose(r.Backup)
	if err != nil {
		return recovered, err
	}

	exists, err := b.store.hasVolume(ctx, r.Volume)
	if err != nil {
		return recovered, err
	}

	next := source.successor(backup, r.Epoch)

	err = b.snapshots.with(ctx, recovering(exists), []string{r.Volume}, func(ctx context.Context, claim *volumeClaim) error {
		if err := b.checkRecoverable(ctx, r.Volume); err != nil {
			return err
		}

		defer b.backgroundJobs.forget(r.Volume)

		b.scheduler.attempts.forget(r.Volume)

		if !exists && (backup.Directory || source.declared.HostPath != "") {
			return b.recoverDirectory(ctx, source.declared, backup, next)
		}

		kept, err := b.recoverContent(ctx, claim, source, backup, next)
		if kept != "" {
			recovered.Kept = map[string]string{r.Volume: kept}
		}

		return err
	})

	recovered.Backups = []jailapi.Backup{describeBackup(backup, "")}
	recovered.Identities = map[string]jailapi.VolumeIdentity{r.Volume: next.VolumeIdentity}

	return recovered, err
}

func (b *Backups) recoverContent(
	ctx context.Context, claim *volumeClaim, source backupSource, backup restic.Backup, next metadata.Volume,
) (kept string, err error) {
	volume := backup.Volume

	extract := func(ctx context.Context, dir string, budget int64) error {
		if err := source.extract(ctx, backup, dir, budget); err != nil {
			return err
		}

		// A jail may have been applied meanwhile.
		return b.checkRecoverable(ctx, volume)
	}

	if backup.Dump {
		next.Unloaded = backup.ShortID()
		_, err = b.store.create(ctx, volume, 0, func(string) (metadata.Volume, error) { return next, nil })

		b.store.Jails.DatasetsChanged()
	} else {
		kept, err = b.snapshots.importVolume(ctx, claim, next, true, extract)
	}

	if err != nil {
		return "", err
	}

	return kept, b.store.setMetadata(context.WithoutCancel(ctx), volume, next)
}

// recoverDirectory leaves the content to the start of the jail, because only that says where it belongs.
func (b *Backups) recoverDirectory(ctx context.Context, declared DeclaredBackup, backup restic.Backup, next metadata.Volume) error {
	if declared.Jail == "" {
		return jailapi.Conflict.Errorf("volume %s was a directory of its host: apply its jail first, which then waits for this",
			backup.Volume)
	}

	defer b.store.Jails.DatasetsChanged()

	next.Unloaded = backup.ShortID()

	if declared.HostPath != "" {
		return b.store.adopt(ctx, backup.Volume, declared.HostPath, next)
	}

	_, err := b.store.create(ctx, backup.Volume, 0, func(string) (metadata.Volume, error) { return next, nil })

	return err
}

// successor returns the metadata of a copy that is made from a backup. See Recovery for epoch.
func (s backupSource) successor(from restic.Backup, epoch uint64) metadata.Volume {
	now := s.store.Now()

	last := s.store.metadata.Known()[from.Volume]
	highest := max(last.Epoch, last.Conflict.Epoch)

	for _, backup := range s.backups {
		highest = jailapi.HigherEpoch(highest, backup.Epoch)
	}

	next := metadata.Volume{Since: now.UTC(), Pending: epoch != 0, Plan: last.Plan, History: backup.Inherit(from, s.backups)}
	next.ID = from.Series
	next.Epoch = max(epoch, highest+1)
	next.History.Repository = s.repository.fingerprint

	// Its replica may not start for a long time. Until then, nothing is removed.
	tagged := metadata.Plan{Backup: apijail.Backup{Secret: s.declared.Secret}, Application: from.Application}
	tagged.Jail, tagged.Every, _ = strings.Cut(from.Schedule, "/")

	if _, err := tagged.Interval(); err == nil && next.Pending && !next.Plan.IsSet() {
		next.Plan = tagged
	}

	if !next.IsValid() {
		next.ID = metadata.New(now).ID
	}

	return next
}

// checkRecoverable refuses to replace data on which a jail runs, or would start.
func (b *Backups) checkRecoverable(ctx context.Context, volume string) error {
	jails := b.store.Jails.List()

	users := usersOf(jails, volume)
	if len(users) == 0 {
		return nil
	}

	if exists, err := b.store.hasVolume(ctx, volume); !exists {
		return err
	}

	current, err := b.store.metadata.Get(volume)
	_, isAsking := b.backgroundJobs.declared(volume)

	isRefused := (current.Unasked && isAsking) ||
		errors.Is(err, metadata.ErrDamaged) || current.Conflict.Epoch != 0 || checkComplete(volume, current) != nil

	switch {
	case !isRefused:
		return driver.ErrExists.Withf(
			"volume %s exists, and belongs to jail %s: replace its content with keel volume restore --from-backup",
			volume, strings.Join(users, " and jail "))
	case mayBeWritten(jails, volume):
		return driver.ErrBusy.Withf("jail %s runs on volume %s: stop it first", strings.Join(users, " or jail "), volume)
	default:
		return nil
	}
}

// choose returns the backup with an ID, or the latest one if that is empty.
func (s backupSource) choose(id string) (restic.Backup, error) {
	volume := s.declared.Volume

	if id != "" {
		return s.find(id)
	}

	if len(s.backups) == 0 {
		return restic.Backup{}, driver.ErrNotFound.Withf(
			"the repository has no backup of a volume named %s: check the name and the Secret", volume)
	}

	line, err := backup.Lineage(backup.Volume{Name: volume}, s.describe(metadata.Volume{}))
	if err != nil {
		return restic.Backup{}, err
	}

	return s.find(line[len(line)-1].ID)
}
