package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// A backupRun stores volumes of one jail as they are at one instant. Its caller has their slots.
type backupRun struct {
	*backupScheduler

	manual  bool
	uploads []*upload
	taken   time.Time
}

// An upload is the part of one volume in a run.
type upload struct {
	backupPlan

	repository allowedRepository
	backup     restic.Backup // with an ID once it is stored
	size       int64
	index      *volumefs.Index
	err        error
}

func (b *backupScheduler) backUp(ctx context.Context, plans []backupPlan, manual bool) (made []jailapi.Backup, err error) {
	running := ctx

	ctx, cancel := context.WithTimeout(ctx, CopyTimeout)
	defer cancel()
	defer b.snapshots.prune(context.WithoutCancel(ctx))

	run := &backupRun{backupScheduler: b, manual: manual}
	for _, plan := range plans {
		run.uploads = append(run.uploads, &upload{backupPlan: plan})
	}

	sharedErr := run.perform(ctx)

	for _, u := range run.uploads {
		u.err = cmp.Or(sharedErr, u.err)

		if u.err == nil {
			made = append(made, describeBackup(u.backup, u.meta.ID))
			u.err = run.remember(ctx, u)
		}
	}

	for _, u := range run.uploads {
		if running.Err() == nil {
			run.conclude(ctx, u)
		}

		err = errors.Join(err, u.err)
	}

	return made, cmp.Or(sharedErr, err)
}

// conclude applies the retention, and notes the result.
func (r *backupRun) conclude(ctx context.Context, u *upload) {
	// The last instant that all volumes have must stay until they have another one.
	holdsBack := func(other *upload) bool { return other.sharesSchedule(u.backupPlan) && other.err != nil }

	switch {
	case slices.ContainsFunc(r.uploads, holdsBack):
		r.note(u.backupPlan, u.err)
	case r.manual: // it displaces none, so the operator need not wait
		r.attempts.postponeRetention(u.Volume)
	default:
		r.note(u.backupPlan, r.applyRetention(ctx, u.backupPlan))
	}
}

// perform returns a failure that concerns all volumes.
func (r *backupRun) perform(ctx context.Context) error {
	claim, err := r.guard.acquire(ctx, backingUp(), volumesOf(r.uploads)...)
	if err != nil {
		return fmt.Errorf("%w: %w", errPostponed, err)
	}
	defer claim.release()

	datasets, err := r.store.Driver.Datasets.List(ctx)
	if err != nil {
		return err
	}

	var files, dumps []*upload

	for _, u := range r.uploads {
		u.err = r.prepare(ctx, u, datasets)

		switch {
		case u.err != nil:
		case u.dumps():
			dumps = append(dumps, u)
		default:
			files = append(files, u)
		}
	}

	r.date(ctx)

	var dumping sync.WaitGroup
	defer dumping.Wait()

	// They begin as close to the instant of the snapshot as they can.
	beginDumps := sync.OnceFunc(func() {
		claim.release()

		for _, u := range dumps {
			dumping.Go(func() { u.err = r.storeDump(ctx, u) })
		}
	})

	if len(files) > 0 {
		if err := r.storeFiles(ctx, claim, files, beginDumps); err != nil {
			return err
		}
	}

	beginDumps()

	return nil
}

func volumesOf(uploads []*upload) (volumes []string) {
	for _, u := range uploads {
		volumes = append(volumes, u.Volume)
	}

	return volumes
}

// prepare keeps anything but the volume's own data from becoming its latest backup.
func (r *backupRun) prepare(ctx context.Context, u *upload, datasets map[string]driver.Dataset) (err error) {
	dataset, exists := datasets[Dataset(r.store.Pool, u.Volume)]
	if !exists {
		return errMissing(u.Volume)
	}

	if dataset.Unknown != "" {
		return driver.ErrBusy.Withf("volume %s is unknown: %s", u.Volume, dataset.Unknown)
	}

	u.HostPath = dataset.HostPath

	u.repository, err = r.store.repository(u.secret())
	if err != nil {
		return err
	}

	u.meta, err = r.store.identify(ctx, u.Volume)
	if err != nil {
		return err
	}

	u.backup = restic.Backup{
		Volume:      u.Volume,
		Series:      u.meta.ID,
		Epoch:       u.meta.Epoch,
		Origin:      u.meta.Origin,
		Host:        r.store.Node,
		Application: u.Application,
		Schedule:    u.schedule(),
		Keep:        u.Keep.String(),
		Trusted:     strings.Join(u.meta.History.Trusted, " "),
		Manual:      r.manual,
		Ready:       u.jail.Ready,
		Dump:        u.dumps(),
		Directory:   u.HostPath != "",
		Encrypted:   dataset.Encrypted,
	}

	return checkComplete(u.Volume, u.meta)
}

// date gives all backups one time, and claims them. On a full disk they may stay unclaimed, and are then never removed.
func (r *backupRun) date(ctx context.Context) {
	r.taken = r.store.Now().UTC().Truncate(time.Second)

	dated := r.taken
	for _, u := range r.uploads {
		dated = u.meta.History.DateAfter(dated)
	}

	for _, u := range r.uploads {
		u.backup.Created = dated

		// A later copy on this host may not descend from all of these.
		writer := fmt.Sprint(r.writer, ".", u.meta.Epoch)
		claim := func(h *backup.History) { h.Add(writer, dated) }

		if u.err == nil && r.store.updateHistory(ctx, u.backupPlan, claim) == nil {
			u.backup.Writer = writer
		}
	}
}

// storeFiles calls captured once it has a snapshot. That releases the claim, so that an update or a restore can go ahead.
func (r *backupRun) storeFiles(ctx context.Context, claim *volumeClaim, files []*upload, captured func()) error {
	for _, u := range files {
		dir := cmp.Or(u.HostPath, r.store.Driver.Datasets.Path(Dataset(r.store.Pool, u.Volume)))
		u.index = filework.BeginIndex(ctx, dir, r.parents.get(u.Volume).index)
	}

	taken, err := r.snapshots.take(ctx, causeTransfer, volumesOf(files), r.store.BackupPause)

	switch {
	case errors.Is(err, driver.ErrNoSpace):
		return r.storeInPlace(ctx, claim, files)
	case errors.Is(err, driver.ErrPauseExceeded):
		return fmt.Errorf("its snapshot needs a longer pause than %s: %s, or raise the agent's --backup-max-pause",
			r.store.BackupPause, driver.SnapshotRemedies)
	case err != nil:
		return err
	}

	defer r.snapshots.pin(taken.Name)()

	captured()

	for _, u := range files {
		u.index = filework.EndIndex(ctx, u.index)
	}

	for _, u := range files {
		store := func(dir string) error { return r.storeDirectory(ctx, u, dir) }
		u.err = r.store.Driver.Snapshots.Read(ctx, taken.Name, Dataset(r.store.Pool, u.Volume), store)
	}

	return nil
}

// storeInPlace is for a disk without room for a snapshot.
func (r *backupRun) storeInPlace(ctx context.Context, claim *volumeClaim, files []*upload) error {
	err := r.snapshots.whileStill(ctx, claim, r.store.BackupPause, func(ctx context.Context) error {
		for _, u := range files {
			u.index = nil

			store := func(dir string) error { return r.storeDirectory(ctx, u, dir) }
			u.err = r.store.withContent(ctx, Dataset(r.store.Pool, u.Volume), store)
		}

		return nil
	})

	// A jail may have written before restic was done.
	for _, u := range files {
		if err != nil && u.backup.ID != "" {
			err = errors.Join(err, u.repository.Forget(context.WithoutCancel(ctx), []string{u.backup.ID}, false))
		}
	}

	return err
}

func (r *backupRun) storeDirectory(ctx context.Context, u *upload, dir string) (err error) {
	root := &u.backup.Root

	root.UID, root.GID, root.Mode, err = volumefs.Owner(dir)
	if err != nil {
		return err
	}

	u.backup.Parent = r.parents.take(u.Volume, u.repository.fingerprint, u.index)

	err = r.transfer(ctx, u, func() (string, int64, error) { return u.repository.Store(ctx, dir, u.backup) })
	if err == nil {
		r.parents.put(u.Volume, backupParent{id: u.backup.ID, repository: u.repository.fingerprint, index: u.index})
	}

	return err
}

func (r *backupRun) storeDump(ctx context.Context, u *upload) error {
	dump := func(ctx context.Context, out io.Writer) error {
		err := r.store.keepingErrors(ctx, u.Volume, func(stderr io.Writer) error {
			var said lastOutput

			err := r.store.Jails.Exec(ctx, u.Jail, u.Dump.Command, command.Streams{Out: out, Err: io.MultiWriter(stderr, &said)})
			if cause := said.cause(u.Sensitive); err != nil && cause != "" {
				return fmt.Errorf("%w: %s", err, cause)
			}

			return err
		})
		if err != nil {
			return fmt.Errorf("the dump of volume %s has failed: %w", u.Volume, err)
		}

		return nil
	}

	return r.transfer(ctx, u, func() (string, int64, error) { return u.repository.StoreDump(ctx, dump, u.backup) })
}

// transfer calls store, and creates the repository if necessary.
func (r *backupRun) transfer(ctx context.Context, u *upload, store func() (id string, size int64, err error)) error {
	end, err := u.repository.lock.beginUpload(ctx)
	if err != nil {
		return err
	}
	defer end()

	u.backup.ID, u.size, err = store()

	if !errors.Is(err, restic.ErrMissing) {
		return err
	}

	// It may only be unmounted. A new one would hide that.
	if u.meta.History.Repository == u.repository.fingerprint {
		return fmt.Errorf("this host does not find the repository with the earlier backups of volume %s: "+
			"make it reachable, or run restic init here to go on without them: %w", u.Volume, err)
	}

	if err := r.store.createRepository(ctx, u.repository); err != nil {
		return err
	}

	u.backup.ID, u.size, err = store()

	return err
}

// remember records a backup that is stored.
func (r *backupRun) remember(ctx context.Context, u *upload) error {
	note := func(h *backup.History) {
		h.Repository = u.repository.fingerprint
		h.Last = r.taken
		h.Epoch = u.meta.Epoch
		h.Bytes = u.size
		h.Settings = u.settings()
	}

	r.unsaved.Delete(u.meta.VolumeIdentity)

	err := r.store.updateHistory(ctx, u.backupPlan, note)
	if !host.IsNoSpace(err) {
		return err
	}

	note(&u.meta.History)
	r.unsaved.Store(u.meta.VolumeIdentity, u.meta.History)

	return nil
}

// updateHistory leaves a copy alone that has taken the place of the plan's.
func (s *store) updateHistory(ctx context.Context, plan backupPlan, change func(*backup.History)) error {
	_, err := s.metadata.Update(ctx, plan.Volume, func(l *metadata.Volume) {
		if l.VolumeIdentity == plan.meta.VolumeIdentity {
			change(&l.History)
		}
	})

	return err
}

// describeBackup takes the ID of the volume that the host has, or "".
func describeBackup(backup restic.Backup, own string) jailapi.Backup {
	return jailapi.Backup{
		ID:          backup.ShortID(),
		Volume:      backup.Volume,
		Created:     backup.Created,
		Host:        backup.Host,
		Series:      backup.Series,
		Epoch:       backup.Epoch,
		Origin:      backup.Origin,
		Own:         backup.Series == own && own != "",
		Application: backup.Application,
		Schedule:    backup.Schedule,
		Manual:      backup.Manual,
		Ready:       backup.Ready,
		Dump:        backup.Dump,
		Directory:   backup.Directory,
	}
}
