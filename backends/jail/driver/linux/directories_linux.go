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

// An adopted dataset has a symlink in place of its content. That leads to a directory of the host, and is never
// followed: others may have replaced a part of that path.
type directories struct{ *system }

const hostLink = "/host"

// of returns the directory that a dataset has adopted, or "".
func (d directories) of(dataset string) (string, error) {
	dir, err := os.Readlink(datasets(d).dir(dataset) + hostLink)
	if host.IsMissing(err) {
		return "", nil
	}

	return dir, err
}

func (d directories) Check(dir string) error {
	if rootfs.Overlap(dir, d.DataDir) {
		return fmt.Errorf("%s overlaps the agent's state directory: name another directory", dir)
	}

	below, err := mountsBelow(dir)
	if len(below) > 0 {
		return fmt.Errorf("a snapshot of %s would lack the file system at %s: name directories without mounts in them",
			dir, below[0].Mountpoint)
	}

	return err
}

func (d directories) Adopt(ctx context.Context, dataset, dir string) (err error) {
	defer wrap(&err, "adopt", dir)

	err = datasets(d).create(ctx, dataset, datasetProperties{}, func(tmp string) error {
		// Without it, whatever would use the Path fails, and does not take the volume for empty.
		if err := os.Remove(tmp + contentDir); err != nil {
			return err
		}

		return os.Symlink(dir, tmp+hostLink)
	})

	// Two jails may share it.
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

// open returns the directory with the content of any dataset.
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
		return nil, fmt.Errorf("open %s: %w: it must be an existing directory, without symlinks in its path", dir, err)
	}

	return os.NewFile(uintptr(fd), dir), nil
}

// keepContent prepares the restore of a dataset, if that is adopted: it copies what will be replaced to member.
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

	// A deleted directory is a reason for a restore.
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

// refill copies the incoming content of member to an adopted dataset, and then removes it.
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

// checkSettled returns an error if a path of the host may have half of a restore.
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
