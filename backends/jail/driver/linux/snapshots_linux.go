package linux

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// snapshots implements [driver.Snapshots]. A snapshot is a directory in snapshotsDir. It contains one member directory
// for each volume, with the same name as the directory of the volume's dataset. Like a dataset, a snapshot is built in
// tmpDir and published by a single rename.
//
// A restore keeps the replaced content as a new snapshot, and has these steps:
//
//   - Build the directory of that new snapshot in tmpDir, with the content to restore in each member's incomingDir.
//   - Move the directory to restoringDir. This commits the restore: after a crash, Recover completes it.
//   - Swap the live content of each volume with the incoming content.
//   - Move the directory to snapshotsDir, where it becomes an ordinary snapshot.
type snapshots struct{ *system }

const (
	snapshotsDir = "/snapshots"
	restoringDir = "/restoring"
	incomingDir  = "/incoming"
)

// member returns the directory that holds a volume inside a snapshot's directory.
func (s snapshots) member(snapshotDir, volume string) string {
	return snapshotDir + "/" + filepath.Base(datasets(s).dir(volume))
}

func (s snapshots) dir(name string) string {
	return s.DataDir + snapshotsDir + "/" + name
}

// listDir returns the sorted names in a directory. A missing directory is treated as empty.
func listDir(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if host.IsMissing(err) {
		return nil, nil
	}

	return namesOf(entries), err
}

// checkPresent returns ErrNotFound if there is nothing at path.
func checkPresent(path string) error {
	_, err := os.Lstat(path)
	if host.IsMissing(err) {
		return driver.ErrNotFound
	}

	return err
}

func (s snapshots) List(context.Context) (_ map[string][]string, err error) {
	defer wrap(&err, "list", "snapshots")

	names, err := listDir(s.dir(""))
	if err != nil {
		return nil, err
	}

	list := map[string][]string{}
	for _, name := range names {
		members, err := listDir(s.dir(name))
		if err != nil {
			return nil, err
		}

		for _, member := range members {
			list[name] = append(list[name], datasetIn(member))
		}
	}

	return list, nil
}

// build calls the given function with a temporary directory in which to assemble the named snapshot. It removes the
// directory afterwards, unless the function has moved it. It returns ErrExists if that snapshot already exists.
func (s snapshots) build(ctx context.Context, name string, fill func(dir string) error) error {
	if err := checkAbsent(checkPresent(s.dir(name))); err != nil {
		return err
	}

	tmp, err := os.MkdirTemp(s.DataDir+tmpDir, "")
	if err != nil {
		return err
	}
	defer filework.RemoveAll(ctx, tmp) //nolint:errcheck // the next agent removes what is left

	err = fill(tmp)
	if host.IsNoSpace(err) {
		return fmt.Errorf("%w: %w", driver.ErrNoSpace, err)
	}

	return err
}

// move renames a directory. It creates the new parent if necessary.
func move(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}

	return os.Rename(from, to)
}

// moveDurably is like move, and syncs both parents.
func moveDurably(from, to string) error {
	if err := move(from, to); err != nil {
		return err
	}

	return errors.Join(syncPath(filepath.Dir(to), unix.Fsync), syncPath(filepath.Dir(from), unix.Fsync))
}

// publish flushes a temporary directory to disk, and then renames it so that it becomes the named snapshot.
func (s snapshots) publish(tmp, name string) error {
	if err := syncPath(tmp, unix.Syncfs); err != nil {
		return err
	}

	return moveDurably(tmp, s.dir(name))
}

func (s snapshots) Take(ctx context.Context, name string, volumes []string, options driver.TakeOptions) (err error) {
	defer wrap(&err, "take snapshot", name)

	return s.build(ctx, name, func(tmp string) error {
		var trees []volumefs.Pair
		for _, volume := range volumes {
			if err := s.checkVolume(volume); err != nil {
				return err
			}

			content, err := directories(s).open(volume)
			if err != nil {
				return err
			}
			defer content.Close() //nolint:errcheck // read-only

			trees = append(trees, volumefs.Pair{
				From: volumefs.PathOf(content),
				To:   s.member(tmp, volume) + contentDir,
			})
		}

		if err := s.capture(ctx, trees, options); err != nil {
			return err
		}

		if options.Volatile {
			return move(tmp, s.dir(name))
		}

		return s.publish(tmp, name)
	})
}

// capture copies the volumes for a snapshot. If jails may be writing to them (options.Hold is set), it copies as much
// as it can while the jails run, and the remainder while they are suspended.
func (s snapshots) capture(ctx context.Context, trees []volumefs.Pair, options driver.TakeOptions) error {
	if options.Hold == nil {
		return filework.Mirror(ctx, trees, nil)
	}

	return filework.Mirror(ctx, trees, func(finish func(context.Context) error) error {
		return options.Hold(ctx, func(names []string) error {
			return jails(s).whileFrozen(ctx, names, options.PauseLimit, finish)
		})
	})
}

func (s snapshots) Add(ctx context.Context, name, volume string, fill func(string) error) (err error) {
	defer wrap(&err, "add snapshot", name)

	return s.build(ctx, name, func(tmp string) error {
		if err := os.Mkdir(s.member(tmp, volume), 0o700); err != nil {
			return err
		}

		content := s.member(tmp, volume) + contentDir
		if err := makePublicDir(content); err != nil {
			return err
		}

		if err := fill(content); err != nil {
			return err
		}

		return s.publish(tmp, name)
	})
}

func (s snapshots) Read(_ context.Context, name, volume string, read func(string) error) (err error) {
	defer wrap(&err, "read snapshot", name)

	content := s.member(s.dir(name), volume) + contentDir
	if err := checkPresent(content); err != nil {
		return err
	}

	return read(content)
}

func (s snapshots) Destroy(ctx context.Context, name, volume string) (err error) {
	defer wrap(&err, "destroy snapshot", name)

	member := s.member(s.dir(name), volume)
	if err := checkPresent(member); err != nil {
		return err
	}

	trash := s.DataDir + tmpDir + "/" + rand.Text()
	if err := moveDurably(member, trash); err != nil {
		return err
	}

	_ = unix.Rmdir(s.dir(name)) // this fails while the snapshot still has other volumes

	return filework.RemoveAll(ctx, trash)
}

// checkVolume returns an error unless a volume exists and is not in the middle of a restore.
func (s snapshots) checkVolume(volume string) error {
	if err := datasets(s).exists(volume); err != nil {
		return fmt.Errorf("%s: %w", volume, err)
	}

	return s.checkSettled(volume)
}

// checkSettled returns an error if a dataset is, or may be, part of an unfinished restore.
func (s snapshots) checkSettled(name string) error {
	unfinished, err := listDir(s.DataDir + restoringDir)
	if err != nil {
		return err
	}

	for _, keep := range unfinished {
		member := s.member(s.DataDir+restoringDir+"/"+keep, name)
		if !errors.Is(checkPresent(member), driver.ErrNotFound) {
			return errors.New(driver.RestoreUnfinished)
		}
	}

	return nil
}

func (s snapshots) Restore(ctx context.Context, r driver.Restoration) (err error) {
	defer wrap(&err, "restore snapshot", r.Snapshot)

	return s.build(ctx, r.Keep, func(tmp string) error {
		if err := s.prepareRestore(ctx, r, tmp); err != nil {
			return err
		}

		if r.Unmount != nil {
			if err := r.Unmount(ctx); err != nil {
				return err
			}
		}

		for _, volume := range r.Volumes {
			if err := datasets(s).checkUnused(ctx, volume); err != nil {
				return err
			}

			if err := directories(s).keepContent(ctx, volume, s.member(tmp, volume)); err != nil {
				return err
			}
		}

		// The replaced content becomes a snapshot, so it must also be flushed to disk.
		if err := syncPath(tmp, unix.Syncfs); err != nil {
			return err
		}

		return s.restoring.With(ctx, r.Keep, func() error {
			if err := moveDurably(tmp, s.DataDir+restoringDir+"/"+r.Keep); err != nil {
				return err
			}

			return s.finishRestore(ctx, r.Keep)
		})
	})
}

// prepareRestore copies the content that is to be restored from the snapshot to a temporary directory. If r.Consume is
// set, it moves the content instead.
func (s snapshots) prepareRestore(ctx context.Context, r driver.Restoration, tmp string) error {
	var trees []volumefs.Pair
	for _, volume := range r.Volumes {
		if err := s.checkVolume(volume); err != nil {
			return err
		}

		content := s.member(s.dir(r.Snapshot), volume) + contentDir
		if err := checkPresent(content); err != nil {
			return fmt.Errorf("%s: %w", volume, err)
		}

		trees = append(trees, volumefs.Pair{From: content, To: s.member(tmp, volume) + incomingDir})
	}

	if r.Consume {
		var err error
		for _, tree := range trees {
			err = errors.Join(err, move(tree.From, tree.To))
		}

		return err
	}

	if err := filework.Mirror(ctx, trees, nil); err != nil {
		return err
	}

	return syncPath(tmp, unix.Syncfs)
}

// finishRestore completes a restore whose files are already prepared: it swaps them into each
// volume, and saves the replaced files as a snapshot named keep. It does nothing if the restore is
// already finished. The caller must hold the restoring lock for keep.
func (s snapshots) finishRestore(ctx context.Context, keep string) error {
	dir := s.DataDir + restoringDir + "/" + keep
	if errors.Is(checkPresent(dir), driver.ErrNotFound) {
		return nil // the previous holder of the lock has finished this restore
	}

	members, err := listDir(dir)
	if err != nil {
		return err
	}

	for _, member := range members {
		if err := s.swapContent(ctx, datasetIn(member), dir+"/"+member); err != nil {
			return err
		}
	}

	return moveDurably(dir, s.dir(keep))
}

// swapContent replaces the files of a volume with the restored files that were prepared under the
// directory member. The volume's old files are kept under member, which later becomes part of a
// snapshot. It can finish the work of an interrupted call.
func (s snapshots) swapContent(ctx context.Context, volume, member string) error {
	err := checkPresent(member + incomingDir)
	if errors.Is(err, driver.ErrNotFound) {
		return nil
	}

	if err != nil {
		return err
	}

	adopted, err := directories(s).of(volume)
	if err != nil {
		return err
	}

	// An adopted directory is restored by copying. Ignore the deadline, because a large copy that restarted after each
	// deadline might never finish.
	if adopted != "" {
		return directories(s).refill(context.WithoutCancel(ctx), volume, member)
	}

	live := datasets(s).Path(volume)
	if err := moveDurably(live, member+contentDir); err != nil && !host.IsMissing(err) {
		return err
	}

	return moveDurably(member+incomingDir, live)
}

// Recover completes interrupted restores, and then removes the temporary files of earlier agents. The removal comes
// last, because deleting a large tree must delay neither the agent nor a jail.
func (s snapshots) Recover(ctx context.Context) error {
	err := s.finishRestores(ctx)

	for _, name := range s.leftovers {
		// A failure only wastes disk space, and the next call tries again.
		_ = filework.RemoveAll(ctx, s.DataDir+tmpDir+"/"+name)
	}

	return err
}

func (s snapshots) finishRestores(ctx context.Context) (err error) {
	defer wrap(&err, "complete", "an interrupted restore")

	unfinished, err := listDir(s.DataDir + restoringDir)
	errs := make([]error, len(unfinished))

	// Finish the restores in parallel, because restoring an adopted directory means copying all of its content.
	drift.Parallel(len(unfinished), len(unfinished), func(i int) {
		errs[i] = s.restoring.With(ctx, unfinished[i], func() error { return s.finishRestore(ctx, unfinished[i]) })
	})

	return errors.Join(append(errs, err)...)
}
