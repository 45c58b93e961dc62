package linux

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/rootfs"
)

type mounts struct{ *system }

// sourceLink returns the symlink that records the source of a bind mount. The kernel only
// reports the device and the path within that file system.
func (m mounts) sourceLink(target string) string {
	return fmt.Sprintf("%s/mounts/%x", m.RunDir, sha256.Sum256([]byte(target)))
}

func (m mounts) List(context.Context) (list []driver.Mounted, err error) {
	defer wrap(&err, "list", "mounts")

	all, err := mountinfo.GetMounts(mountinfo.PrefixFilter(m.DataDir))
	for _, info := range all {
		one := driver.Mounted{Source: info.Source, Target: info.Mountpoint}
		source, err := os.Readlink(m.sourceLink(one.Target))

		switch {
		case err != nil && m.isInHostPath(one.Target):
			continue // it comes and goes with that
		case err != nil:
		case sameFile(source, one.Target):
			one.Source = source
		default:
			one.Source = driver.Replaced
		}

		list = append(list, one)
	}

	return list, err
}

// isHostPath reports whether the mount at target is that of a file or directory of the host.
func (m mounts) isHostPath(target string) bool {
	source, err := os.Readlink(m.sourceLink(target))

	return err == nil && !rootfs.Within(source, m.DataDir)
}

// isInHostPath reports whether a path lies below the mount of a directory of the host.
func (m mounts) isInHostPath(path string) bool {
	// Such a mount is below DataDir/DATASET/fs.
	inRoot := func(dir string) bool { return len(filepath.Dir(filepath.Dir(dir))) > len(m.DataDir) }

	for dir := filepath.Dir(path); inRoot(dir); dir = filepath.Dir(dir) {
		if mounted, _ := mountinfo.Mounted(dir); mounted && m.isHostPath(dir) {
			return true
		}
	}

	return false
}

func mountsBelow(dir string) ([]*mountinfo.Info, error) {
	return mountinfo.GetMounts(func(info *mountinfo.Info) (skip, stop bool) {
		return !strings.HasPrefix(info.Mountpoint, dir+"/"), false
	})
}

func sameFile(a, b string) bool {
	x, errA := os.Lstat(a)
	y, errB := os.Lstat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}

func (mounts) Place(root, path string) (string, error) {
	return securejoin.SecureJoin(root, path)
}

func (m mounts) Mount(ctx context.Context, source, root, path string, readOnly bool) (err error) {
	defer wrap(&err, "mount", source+" at "+path)

	if err := directories(m).checkSettled(source); err != nil {
		return err
	}

	from, err := openPath(source)
	if err != nil {
		return err
	}
	defer unix.Close(from) //nolint:errcheck // O_PATH

	if err := m.mountRoot(root); err != nil {
		return err
	}

	target, err := m.Place(root, path)
	if err != nil {
		return err
	}

	inside := strings.TrimPrefix(target, root)
	if err := apijail.CheckMountPath(inside); err != nil {
		return fmt.Errorf("leads to %s, which %w", inside, err)
	}

	if dir := kernelDirectory(inside); dir != "" {
		return fmt.Errorf("the jail's %s would hide the volume: choose another mountPath", dir)
	}

	list, err := m.List(ctx)
	if err != nil {
		return err
	}

	if mounted, err := driver.CheckMount(list, source, root, target); mounted || err != nil {
		return err
	}

	if err := jails(m).checkRootUnused(root); err != nil {
		return err
	}

	if err := makeMountPoint(from, root, inside); err != nil {
		return err
	}

	if err := os.RemoveAll(m.sourceLink(target)); err != nil {
		return err
	}

	if err := os.Symlink(source, m.sourceLink(target)); err != nil {
		return err
	}

	// Copies of the driver's own mounts would keep other jails from being deleted.
	recursive := !rootfs.Overlap(source, m.DataDir) && !rootfs.Overlap(source, m.RunDir)

	return bind(from, target, readOnly, recursive)
}

// makeMountPoint creates a directory or an empty file in a root, whichever the source is.
func makeMountPoint(source int, root, path string) error {
	var st unix.Stat_t
	if err := unix.Fstat(source, &st); err != nil {
		return err
	}

	dir, err := os.OpenRoot(root)
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only a handle

	switch st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		return dir.MkdirAll("."+path, 0o755)
	case unix.S_IFREG:
		return makeFileMountPoint(dir, "."+path)
	default:
		return errors.New("the source is neither a directory nor a regular file")
	}
}

func makeFileMountPoint(root *os.Root, path string) error {
	info, err := root.Lstat(path)
	if err == nil && info.IsDir() {
		return errors.New("the source is a file, and the image has a directory there: add a file name to mountPath")
	}
	if !errors.Is(err, os.ErrNotExist) {
		return err
	}

	if err := root.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	file, err := root.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}

	return file.Close()
}

// removeFileMountPoint removes the empty file that runc creates where the image has none. It would
// otherwise remain after the file is removed from the spec.
func (s *system) removeFileMountPoint(root, path string) error {
	target, err := securejoin.SecureJoin(root, path)
	if err != nil {
		return err
	}

	var set datasetProperties
	dataset := filepath.Dir(root)
	inside := strings.TrimPrefix(target, root)

	if err := loadState(dataset+metaFile, &set); err != nil {
		return err
	}

	if _, err := os.Lstat(datasets{s}.Path(set.Origin) + inside); !errors.Is(err, os.ErrNotExist) {
		return err
	}

	// A file in a volume is not in the overlay's upper directory.
	for _, file := range []string{target, dataset + "/upper" + inside} {
		info, err := os.Lstat(file)
		if err != nil || !info.Mode().IsRegular() || info.Size() > 0 {
			return err
		}
	}

	dir, err := os.OpenRoot(root)
	if err != nil {
		return err
	}

	return errors.Join(dir.Remove("."+inside), dir.Close())
}

// openPath fails on any symlink, which a jail that shares a host directory could have planted.
func openPath(path string) (int, error) {
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_NO_SYMLINKS,
	})
	if errors.Is(err, unix.ENOENT) {
		err = driver.ErrNotFound
	}

	return fd, err
}

// bind sets the mount's flags before it is attached, so that a crash cannot leave a read-only
// volume writable.
func bind(from int, target string, readOnly, recursive bool) error {
	to, err := openPath(target)
	if err != nil {
		return err
	}
	defer unix.Close(to) //nolint:errcheck // O_PATH

	flags := uint(unix.AT_EMPTY_PATH)
	if recursive {
		flags |= unix.AT_RECURSIVE
	}

	tree, err := unix.OpenTree(from, "", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|flags)
	if err != nil {
		return os.NewSyscallError("open_tree", err)
	}
	defer unix.Close(tree) //nolint:errcheck // O_PATH

	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NODEV, Propagation: unix.MS_PRIVATE}
	if readOnly {
		attr.Attr_set |= unix.MOUNT_ATTR_RDONLY
	}

	if err := unix.MountSetattr(tree, "", flags, &attr); err != nil {
		return os.NewSyscallError("mount_setattr", err)
	}

	return os.NewSyscallError(
		"move_mount",
		unix.MoveMount(tree, "", to, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH),
	)
}

// Unmount only unmounts what is listed, because a symlink in the path may lead to the host.
func (m mounts) Unmount(ctx context.Context, target string) (err error) {
	defer wrap(&err, "unmount", target)

	list, err := m.List(ctx)
	if err != nil {
		return err
	}

	if !slices.ContainsFunc(list, func(one driver.Mounted) bool { return one.Target == target }) {
		return driver.ErrNotMounted
	}

	err = unmount(target)
	if errors.Is(err, driver.ErrBusy) && m.isHostPath(target) {
		// The mounts that came with it have no safe path: another jail may be renaming directories there.
		if below, _ := mountsBelow(target); len(below) > 0 {
			err = unix.Unmount(target, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
		}
	}

	if err != nil {
		return err
	}

	return os.RemoveAll(m.sourceLink(target))
}

func unmount(target string) error {
	err := unix.Unmount(target, unix.UMOUNT_NOFOLLOW)
	switch {
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("a process of the host is using %s: %w", target, driver.ErrBusy)
	case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOENT):
		return driver.ErrNotMounted
	default:
		return err
	}
}
