package freebsd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

// A fileIdentity tells a file from the others of its file system, as an NFS file handle does. It has no device number,
// because nullfs(4) reports its own. The generation keeps files with the same inode number on different file systems
// apart, such as the top directories of ZFS datasets. That fails for two files that makefs(8) has written to different
// ZFS datasets, because it gives all of them generation 1.
type fileIdentity struct {
	inode      uint64
	generation uint64
}

// identify returns the identity of the file at a clean, absolute path. It follows no symlink below the directory root,
// to which the path is relative.
func identify(root, path string) (fileIdentity, error) {
	dir, err := os.OpenRoot(root)
	if err != nil {
		return fileIdentity{}, err
	}
	defer func() { _ = dir.Close() }()

	names := strings.Split("."+strings.TrimSuffix(path, "/"), "/")
	last := len(names) - 1

	for _, name := range names[:last] {
		next, err := openDirectly(dir, name)
		if err != nil {
			return fileIdentity{}, fmt.Errorf("open a parent of %s: %w", path, err)
		}

		_ = dir.Close() // nothing was written
		dir = next
	}

	info, err := dir.Lstat(names[last])
	if err != nil {
		return fileIdentity{}, fmt.Errorf("look up %s: %w", path, err)
	}

	return identityOf(info), nil
}

// openDirectly opens a subdirectory, and fails if the name is a symlink or has just been one.
func openDirectly(parent *os.Root, name string) (*os.Root, error) {
	named, err := parent.Lstat(name)
	if err != nil {
		return nil, err
	}

	// Without the dot, OpenRoot opens any type of file, and would wait forever for the writer of a named pipe.
	dir, err := parent.OpenRoot(name + "/.")
	if err != nil {
		return nil, err
	}

	if opened, err := dir.Stat("."); err != nil || !os.SameFile(named, opened) {
		return nil, errors.Join(fmt.Errorf("%s is a symlink, or has been replaced", name), err, dir.Close())
	}

	return dir, nil
}

// verify checks that a nullfs mount of a host path shows that path, and otherwise removes the mount.
//
// mount(8) follows symlinks, and cannot be given an open directory. A running jail that can write to a parent of the
// source could replace the source with a symlink to /etc for just that moment. The mount table does not prove anything,
// because the kernel records the path that it was given.
func (m mounts) verify(ctx context.Context, mounted storage.Mount) error {
	if !m.isHostPath(mounted.Source) {
		return nil
	}

	declared, sourceErr := m.identify(m.Root, mounted.Source)
	shown, targetErr := m.identify(m.Root, mounted.Target)

	err := errors.Join(sourceErr, targetErr)
	if err == nil && shown != declared {
		err = driver.ErrBusy.Withf("%s has been replaced, and must be mounted again: "+
			"if that keeps happening, check which jails can write to its parent directories", mounted.Source)
	}

	if err != nil {
		return errors.Join(err, m.Unmount(context.WithoutCancel(ctx), mounted.Target))
	}

	return nil
}

// verifyAll verifies the host paths that are mounted in a root that no jail uses yet. The agent may have been killed
// between mounting a path and verifying it.
func (m mounts) verifyAll(ctx context.Context, root string) error {
	table, err := m.table(ctx)
	if err != nil {
		return err
	}

	for _, one := range slices.Backward(table) {
		if one.fsType != "nullfs" || !isWithin(one.Target, root) {
			continue
		}

		if err := m.verify(ctx, one.Mount); err != nil {
			return fmt.Errorf("verify the mount at %s: %w", one.Target, err)
		}
	}

	return nil
}
