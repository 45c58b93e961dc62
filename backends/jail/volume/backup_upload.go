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

// A backupRun backs up several volumes of one jail as they are at one instant. The caller must have locked the volumes
// against other backups; see backupSlot.
type backupRun struct {
	*backupScheduler

	manual  bool
	uploads []*upload
	taken   time.Time
}

// An upload is the backup of one volume within a backupRun.
type upload struct {
	backupPlan

	repository allowedRepository
	backup     restic.Backup // its ID is set once the backup is stored
	size       int64
	index      *volumefs.Index
	err        error

	attachments []string // their keys

	// These errors do not keep the data from being backed up.
	repairErr error
	attachErr error
}

func (b *backupScheduler) backUp(ctx context.Context, plans []backupPlan, manual bool) (made []jailapi.Backup, err error) {
	running := ctx

	ctx, cancel := context.WithTimeout(ctx, CopyTimeout)
	defer cancel()
	defer b.snapshots.prune(context.WithoutCancel(ctx))

	run := &backupRun{backupScheduler: b, manual: manual}
	for _, plan := range plans {
		u := &upload{backupPlan: plan}
		u.repairErr = b.store.repair(ctx, plan)
		u.attachments, u.attachErr = run.attach(ctx, plan)

		run.uploads = append(run.uploads, u)
	}

	sharedErr := run.perform(ctx)

	for _, u := range run.uploads {
		u.err = cmp.Or(sharedErr, u.err)

		if u.err == nil {
			made = append(made, backup.Describe(u.backup, u.meta.ID))
			u.err = errors.Join(run.remember(ctx, u), u.repairErr, u.attachErr)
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

// conclude removes the expired backups of one volume, and records the result of the attempt.
func (r *backupRun) conclude(ctx context.Context, u *upload) {
	// Skip the retention if any volume on the same schedule has failed. The last instant for which all volumes have a
	// backup must be kept until there is a newer one.
	holdsBack := func(other *upload) bool { return other.sharesSchedule(u.backupPlan) && other.err != nil }

	switch {
	case slices.ContainsFunc(r.uploads, holdsBack):
		r.note(u.backupPlan, u.err)
	case r.manual: // a manual backup expires no others, so the operator need not wait for the retention
		r.attempts.postponeRetention(u.Volume)
	default:
		r.note(u.backupPlan, r.applyRetention(ctx, u.backupPlan))
	}
}

// perform stores the backups. It returns only errors that affect all volumes, and records the others in each upload.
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

	var files, dumps, libraries []*upload

	for _, u := range r.uploads {
		u.err = r.prepare(ctx, u, datasets)

		switch {
		case u.err != nil:
		case u.dumps():
			dumps = append(dumps, u)
		case u.Library:
			libraries = append(libraries, u)
		default:
			files = append(files, u)
		}
	}

	r.date(ctx)

	var dumping sync.WaitGroup
	defer dumping.Wait()

	// Start the dumps right after the snapshot, so that they are as close to its instant as possible.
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

	// The libraries come last, so that their backups contain the files that a database's backup refers to.
	dumping.Wait()

	for _, u := range libraries {
		u.err = r.storeLive(ctx, u)
	}

	return nil
}

// storeLive uploads the files of a library while its jails keep running. It locks only that volume, which updates do
// not need, so that no restore replaces the files meanwhile.
func (r *backupRun) storeLive(ctx context.Context, u *upload) error {
	claim, err := r.guard.acquire(ctx, backingUpLive(), u.Volume)
	if err != nil {
		return fmt.Errorf("%w: %w", errPostponed, err)
	}
	defer claim.release()

	// Hold refuses a directory that was replaced while a jail still writes to the original.
	if _, err := r.snapshots.holdWriters(ctx, claim.volumes, func([]string) error { return nil }); err != nil {
		return err
	}

	u.backup.Live = true

	return r.store.withContent(ctx, Dataset(r.store.Pool, u.Volume), func(dir string) error {
		return r.storeDirectory(ctx, u, dir)
	})
}

// parentOfLive returns the ID of the backup against which restic looks for changes in a library, or "". Any backup is
// safe, because restic compares the inodes and change times of live files.
func (r *backupRun) parentOfLive(ctx context.Context, u *upload) (id string) {
	if parent := r.parents.forget(u.Volume); parent.repository == u.repository.fingerprint {
		return parent.id
	}

	// The agent has restarted, and should not read the whole library again. The upload reports any error.
	backups, _ := u.repository.List(ctx, u.Volume)

	for _, earlier := range backups {
		if earlier.Series == u.meta.ID && !earlier.Dump {
			id = earlier.ID
		}
	}

	return id
}

func volumesOf(uploads []*upload) (volumes []string) {
	for _, u := range uploads {
		volumes = append(volumes, u.Volume)
	}

	return volumes
}

// prepare gets one volume ready for its backup: it opens the repository, and fills in the backup's
// metadata in u.backup. It fails if the volume is missing, damaged or incomplete, so that wrong
// data cannot become the latest backup.
func (r *backupRun) prepare(ctx context.Context, u *upload, datasets map[string]driver.Dataset) (err error) {
	dataset, exists := datasets[Dataset(r.store.Pool, u.Volume)]
	if !exists {
		return errMissing(u.Volume)
	}

	if dataset.Unknown != "" {
		return driver.ErrBusy.Withf("the state of volume %s is unknown: %s", u.Volume, dataset.Unknown)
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
		Host:        cmp.Or(r.store.Machine.Name, r.store.Node),
		Machine:     r.store.machineID(),
		Application: u.Application,
		Schedule:    u.schedule(),
		Keep:        u.Keep.String(),
		Trusted:     strings.Join(u.meta.History.Trusted, " "),
		Attachments: strings.Join(u.attachments, " "),
		Exclude:     u.Exclude,
		Manual:      r.manual,
		Ready:       u.jail.Ready,
		Dump:        u.dumps(),
		Directory:   u.HostPath != "",
		Encrypted:   dataset.Encrypted,
	}

	return checkComplete(u.Volume, u.meta)
}

// date gives the backups of all volumes in r the same timestamp, and registers each backup in its
// volume's history. If the history cannot be saved, as on a full disk, the backup is still made,
// but is never deleted automatically.
func (r *backupRun) date(ctx context.Context) {
	r.taken = r.store.Now().UTC().Truncate(time.Second)

	dated := r.taken
	for _, u := range r.uploads {
		dated = u.meta.History.DateAfter(dated)
	}

	for _, u := range r.uploads {
		u.backup.Created = dated

		// Include the epoch in the writer. A later copy on this host may not descend from all backups that this agent
		// has made.
		writer := fmt.Sprint(r.writer, ".", u.meta.Epoch)
		claim := func(h *backup.History) { h.Add(writer, dated) }

		if u.err == nil && r.store.updateHistory(ctx, u.backupPlan, claim) == nil {
			u.backup.Writer = writer
		}
	}
}

// storeFiles takes a snapshot of the volumes, and uploads their files from it. It calls the captured function as soon
// as the snapshot exists. That function unlocks the volumes, so that an update or a restore can go ahead during the
// upload.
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
		return fmt.Errorf("the backup's snapshot needs a longer pause than %s: %s, or raise the agent's --backup-max-pause",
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

// storeInPlace uploads the files directly from the volumes, while their jails are stopped or paused. It is the fallback
// for a disk without room for a snapshot.
func (r *backupRun) storeInPlace(ctx context.Context, claim *volumeClaim, files []*upload) error {
	err := r.snapshots.whileStill(ctx, claim, r.store.BackupPause, func(ctx context.Context) error {
		for _, u := range files {
			u.index = nil

			store := func(dir string) error { return r.storeDirectory(ctx, u, dir) }
			u.err = r.store.withContent(ctx, Dataset(r.store.Pool, u.Volume), store)
		}

		return nil
	})

	// After an error, remove the stored backups, because a jail may have resumed writing before restic was done.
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

	if u.backup.Live {
		u.backup.Parent = r.parentOfLive(ctx, u)
	} else {
		u.backup.Parent = r.parents.take(u.Volume, u.repository.fingerprint, u.index)
	}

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

			err := r.store.Jails.Exec(ctx, u.Jail, u.Dump.Commands().Command, command.Streams{Out: out, Err: io.MultiWriter(stderr, &said)})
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

// transfer uploads a backup by calling the given function. If the repository does not exist yet, transfer creates it
// and calls the function again.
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

	// The repository had backups of this volume, so it may only be unmounted. Creating a new one would hide that.
	if u.meta.History.Repository == u.repository.fingerprint {
		return fmt.Errorf("this host cannot find the repository with the earlier backups of volume %s: make the "+
			"repository reachable, or run restic init on this host to continue without those backups: %w", u.Volume, err)
	}

	if err := r.store.createRepository(ctx, u.repository); err != nil {
		return err
	}

	u.backup.ID, u.size, err = store()

	return err
}

// remember records a stored backup in the volume's history. If the disk is full, it keeps the history in memory
// instead.
func (r *backupRun) remember(ctx context.Context, u *upload) error {
	note := func(h *backup.History) {
		// A verification of the previous repository says nothing about this one.
		if h.Repository != "" && h.Repository != u.repository.fingerprint {
			h.Verified = time.Time{}
			h.Since = r.taken
		}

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

// updateHistory applies change to the stored backup history of plan.Volume. It skips the change if
// the volume was replaced after plan was read, for example by a recovery.
func (s *store) updateHistory(ctx context.Context, plan backupPlan, change func(*backup.History)) error {
	_, err := s.metadata.Update(ctx, plan.Volume, func(l *metadata.Volume) {
		if l.VolumeIdentity == plan.meta.VolumeIdentity {
			change(&l.History)
		}
	})

	return err
}
