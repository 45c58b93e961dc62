package linux

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/host"
)

// directories implements [driver.Directories], which lets an existing host directory serve as a
// volume. The directory's path is stored as the target of a symlink. The driver reads that symlink
// but never follows it, because someone may have replaced a part of the path with another symlink.
type directories struct{ *system }

const hostLink = "/host"

// of returns the host directory that is registered as the given dataset, such as the ./data directory of a Compose
// project. It returns "" for a dataset whose files Keel stores itself.
func (d directories) of(dataset string) (string, error) {
	dir, err := os.Readlink(datasets(d).dir(dataset) + hostLink)
	if host.IsMissing(err) {
		return "", nil
	}

	return dir, err
}

func (d directories) Check(dir string) error {
	if rootfs.Overlap(dir, d.DataDir) {
		return fmt.Errorf("%s overlaps the agent's state directory: choose another directory", dir)
	}

	below, err := mountsBelow(dir)
	if len(below) > 0 {
		return fmt.Errorf("a snapshot of %s would lack the file system at %s: "+
			"choose directories that have no mounts below them",
			dir, below[0].Mountpoint)
	}

	return err
}

func (d directories) Adopt(ctx context.Context, dataset, dir string) (err error) {
	defer wrap(&err, "adopt", dir)

	err = datasets(d).create(ctx, dataset, datasetProperties{}, func(tmp string) error {
		// Remove the content directory, so that code which uses the dataset's Path fails instead of treating the volume
		// as empty.
		if err := os.Remove(tmp + contentDir); err != nil {
			return err
		}

		return os.Symlink(dir, tmp+hostLink)
	})

	// Two jails may share the dataset, so it is not an error if it has already adopted this directory.
	if adopted, _ := d.of(dataset); adopted == dir {
		return nil
	}

	return err
}

func (d directories) Open(dataset string, use func(dir string) error) error {
	content, err := d.open(dataset)
	if err != nil {
		return err
	}
	defer content.Close() //nolint:errcheck // O_PATH

	return use(volumefs.PathOf(content))
}

// open opens the directory that holds a dataset's files. That is either Keel's own directory for the dataset, or an
// existing host directory that is registered as the dataset.
func (d directories) open(dataset string) (*os.File, error) {
	dir, err := d.of(dataset)
	if err != nil {
		return nil, err
	}

	if dir == "" {
		return os.Open(datasets(d).Path(dataset))
	}

	if err := d.Check(dir); err != nil {
		return nil, err
	}

	fd, err := openPath(dir)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w: the path must be an existing directory, and must not contain symlinks",
			dir, err)
	}

	return os.NewFile(uintptr(fd), dir), nil
}

// keepContent saves the current files of a host directory that is registered as a dataset, before a restore replaces
// them. It copies them to the given directory of a snapshot. It returns ErrBusy if a jail has the host directory
// mounted, and does nothing for other datasets.
func (d directories) keepContent(ctx context.Context, dataset, member string) error {
	dir, err := d.of(dataset)
	if dir == "" {
		return err
	}

	mounted, err := mounts(d).List(ctx)
	if err != nil {
		return err
	}

	for _, m := range mounted {
		if rootfs.Overlap(m.Source, dir) {
			return fmt.Errorf("%s is mounted at %s: stop that jail first: %w", m.Source, m.Target, driver.ErrBusy)
		}
	}

	// Create the directory if it is missing. Its deletion may be the very reason for the restore.
	if err := volumefs.MakeHostPath(dir); err != nil {
		return err
	}

	return d.Open(dataset, func(live string) error {
		if err := filework.Mirror(ctx, []volumefs.Pair{{From: live, To: member + contentDir}}, nil); err != nil {
			return err
		}

		return filework.CheckRefill(ctx, live, member+incomingDir)
	})
}

// refill completes a restore for a volume that is an existing directory of the host. It replaces
// that directory's content with the files that were prepared in the subdirectory "incoming" of
// member, and then deletes the prepared files.
func (d directories) refill(ctx context.Context, dataset, member string) error {
	err := d.Open(dataset, func(live string) error {
		if err := filework.Refill(ctx, live, member+incomingDir); err != nil {
			return err
		}

		return syncPath(live, unix.Syncfs)
	})
	if err != nil {
		return err
	}

	trash := d.DataDir + tmpDir + "/" + rand.Text()
	if err := moveDurably(member+incomingDir, trash); err != nil {
		return err
	}

	return filework.RemoveAll(ctx, trash)
}

// checkSettled returns ErrBusy if a path is at, above or below a host directory whose restore from a snapshot is
// unfinished.
func (d directories) checkSettled(path string) error {
	unfinished, err := listDir(d.DataDir + restoringDir)
	if err != nil {
		return err
	}

	for _, keep := range unfinished {
		members, err := listDir(d.DataDir + restoringDir + "/" + keep)
		if err != nil {
			return err
		}

		for _, member := range members {
			dir, err := d.of(datasetIn(member))
			if err != nil {
				return err
			}

			if dir != "" && rootfs.Overlap(path, dir) {
				return fmt.Errorf("%s is being restored: %w", dir, driver.ErrBusy)
			}
		}
	}

	return nil
}
