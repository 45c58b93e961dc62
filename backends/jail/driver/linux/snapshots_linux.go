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

// A snapshot is a directory in snapshotsDir. It has a directory for each volume, which is named like that
// of the dataset. Like a dataset, it is built in tmpDir and appears by one rename.
//
// A restore builds the snapshot that will keep the replaced content, with the content to restore in
// incomingDir. Its rename to restoringDir commits the restore. The volumes are then swapped, and
// another rename turns it into a snapshot.
type snapshots struct{ *system }

const (
	snapshotsDir = "/snapshots"
	restoringDir = "/restoring"
	incomingDir  = "/incoming"
)

// member returns the directory of a volume in that of a snapshot.
func (s snapshots) member(snapshotDir, volume string) string {
	return snapshotDir + "/" + filepath.Base(datasets(s).dir(volume))
}

func (s snapshots) dir(name string) string {
	return s.DataDir + snapshotsDir + "/" + name
}

// listDir returns the sorted names in a directory, which may be missing.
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

// build calls fill with a temporary directory, and removes what is left of that afterwards. name is the
// snapshot that it is for.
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

// publish makes a snapshot of a temporary directory, once its content is on the disk.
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

// capture copies as much as it can while the jails run, and the remainder while they are suspended.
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

	_ = unix.Rmdir(s.dir(name)) // it stays while it has other volumes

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

		// The replaced content becomes a snapshot, so it must be on the disk too.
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

// prepareRestore copies the content to restore to a temporary directory.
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

// finishRestore performs what is left of a committed restore.
func (s snapshots) finishRestore(ctx context.Context, keep string) error {
	dir := s.DataDir + restoringDir + "/" + keep
	if errors.Is(checkPresent(dir), driver.ErrNotFound) {
		return nil // the previous holder of its lock has finished it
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

// swapContent moves the live content of a volume to member, and the incoming content from there into its
// place. It continues wherever an earlier call was interrupted.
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

	// A copy that began again after each deadline might never end.
	if adopted != "" {
		return directories(s).refill(context.WithoutCancel(ctx), volume, member)
	}

	live := datasets(s).Path(volume)
	if err := moveDurably(live, member+contentDir); err != nil && !host.IsMissing(err) {
		return err
	}

	return moveDurably(member+incomingDir, live)
}

// Recover removes the leftovers last, because a large tree must hold up neither the agent nor a jail.
func (s snapshots) Recover(ctx context.Context) error {
	err := s.finishRestores(ctx)

	for _, name := range s.leftovers {
		_ = filework.RemoveAll(ctx, s.DataDir+tmpDir+"/"+name) // it only takes space, and the next call tries again
	}

	return err
}

func (s snapshots) finishRestores(ctx context.Context) (err error) {
	defer wrap(&err, "complete", "an interrupted restore")

	unfinished, err := listDir(s.DataDir + restoringDir)
	errs := make([]error, len(unfinished))

	// That of a host's directory takes as long as a copy.
	drift.Parallel(len(unfinished), len(unfinished), func(i int) {
		errs[i] = s.restoring.With(ctx, unfinished[i], func() error { return s.finishRestore(ctx, unfinished[i]) })
	})

	return errors.Join(append(errs, err)...)
}
