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
	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// mounts implements [driver.Mounts]. It does not mount volumes on the host, but only records them in a volumeTable for
// each root. They are mounted later in the mount namespace of each container, so that nothing a jail does to a mount
// point can affect the host's mount table. See mountStaging.
type mounts struct{ *system }

// A volumeTable lists the volumes of one root in the order in which they are mounted. It is stored in RunDir, so it is
// lost at a reboot.
type volumeTable struct {
	Root    string        `json:"root"`
	Volumes []volumeMount `json:"volumes"`
}

type volumeMount struct {
	Source   string `json:"source"`
	Path     string `json:"path"` // in the jail
	ReadOnly bool   `json:"readOnly,omitempty"`

	// Device and Inode identify the source at the time of the mount, to detect that it was replaced later.
	Device uint64 `json:"device"`
	Inode  uint64 `json:"inode"`
}

func (m mounts) tableFile(root string) string {
	return fmt.Sprintf("%s/mounts/%x.json", m.RunDir, sha256.Sum256([]byte(root)))
}

// loadTable reads a volumeTable. It returns an empty table if the file is missing.
func loadTable(file string) (table volumeTable, err error) {
	if err := loadState(file, &table); !errors.Is(err, driver.ErrNotFound) {
		return table, err
	}

	return table, nil
}

func (t volumeTable) list() (list []storage.Mount) {
	for _, v := range t.Volumes {
		var st unix.Stat_t
		if unix.Lstat(v.Source, &st) != nil || st.Dev != v.Device || st.Ino != v.Inode {
			v.Source = driver.Replaced
		}

		list = append(list, storage.Mount{Source: v.Source, Target: t.Root + v.Path})
	}

	return list
}

// List returns the volume mounts of all jails, and the host's own mounts below DataDir. Volume
// mounts are not visible on the host, so they are read from the driver's state files.
func (m mounts) List(context.Context) (list []storage.Mount, err error) {
	defer wrap(&err, "list", "mounts")

	ofHost, err := mountsBelow(m.DataDir)
	if err != nil {
		return nil, err
	}

	for _, info := range ofHost {
		list = append(list, storage.Mount{Source: info.Source, Target: info.Mountpoint})
	}

	files, err := listDir(m.RunDir + "/mounts")
	for _, file := range files {
		if strings.HasPrefix(file, ".") || !strings.HasSuffix(file, ".json") {
			continue // a temporary file that is still being written
		}

		table, err := loadTable(m.RunDir + "/mounts/" + file)
		if err != nil {
			return nil, err
		}

		list = append(list, table.list()...)
	}

	return list, err
}

func mountsBelow(dir string) ([]*mountinfo.Info, error) {
	return mountinfo.GetMounts(func(info *mountinfo.Info) (skip, stop bool) {
		return !strings.HasPrefix(info.Mountpoint, dir+"/"), false
	})
}

// lookupUser looks up an account in the files that a jail with this root would see, including its volumes.
func (m mounts) lookupUser(root, name string) (*user.ExecUser, error) {
	table, err := loadTable(m.tableFile(root))
	if err != nil {
		return nil, err
	}

	var volumes []storage.Mount
	for _, v := range table.Volumes {
		volumes = append(volumes, storage.Mount{Source: v.Source, Target: root + v.Path})
	}

	return rootfs.LookupUser(root, name, volumes...)
}

// Place joins root and path without resolving symlinks. They are resolved when a container starts; see placeMounts.
func (mounts) Place(root, path string) (string, error) { return root + path, nil }

func (m mounts) Mount(ctx context.Context, source, root, path string, readOnly bool) (err error) {
	defer wrap(&err, "mount", source+" at "+path)

	if err := directories(m).checkSettled(source); err != nil {
		return err
	}

	fd, st, err := openSource(source)
	if err != nil {
		return err
	}
	defer unix.Close(fd) //nolint:errcheck // O_PATH

	table, err := loadTable(m.tableFile(root))
	if err != nil || slices.Contains(table.list(), storage.Mount{Source: source, Target: root + path}) {
		return err
	}

	// Only a mounted root can belong to a jail. So for a new root, skip the check, which reads the files of all jails.
	if mounted, _ := mountinfo.Mounted(root); mounted {
		err = jails(m).checkRootUnused(root)
	} else {
		err = m.mountRoot(root)
	}

	if err != nil {
		return err
	}

	table.Root = root
	if err := table.checkMountPoint(path, isDir(st)); err != nil {
		return err
	}

	added := volumeMount{Source: source, Path: path, ReadOnly: readOnly, Device: st.Dev, Inode: st.Ino}
	table.Volumes = append(table.Volumes, added)

	return saveState(ctx, m.tableFile(root), table)
}

// checkMountPoint returns an error if a new volume at path would be hidden by another mount, or would hide another
// volume.
func (t volumeTable) checkMountPoint(path string, forDirectory bool) error {
	target, err := securejoin.SecureJoin(t.Root, path)
	if err != nil {
		return err
	}

	for _, v := range t.Volumes {
		if strings.HasPrefix(path, v.Path+"/") {
			return nil // path is inside that volume, so the files of the root are irrelevant
		}

		if other, _ := securejoin.SecureJoin(t.Root, v.Path); rootfs.Within(other, target) {
			return fmt.Errorf("the mount would hide %s at %s: %w", v.Source, v.Path, driver.ErrExists)
		}
	}

	inside := strings.TrimPrefix(target, t.Root)
	if err := apijail.CheckMountPath(inside); err != nil {
		return fmt.Errorf("the mount path leads to %s, which %w", inside, err)
	}

	if dir := kernelDirectory(inside); dir != "" {
		return fmt.Errorf("the jail's %s would hide the volume: choose another mountPath", dir)
	}

	if info, err := os.Lstat(target); err == nil && info.IsDir() && !forDirectory {
		return errors.New("the source is a file, and the image has a directory there: add a file name to mountPath")
	}

	return nil
}

func isDir(st unix.Stat_t) bool { return st.Mode&unix.S_IFMT == unix.S_IFDIR }

// openSource opens the source of a volume with openPath. The source must be a directory, a regular file or a socket.
func openSource(path string) (fd int, st unix.Stat_t, err error) {
	fd, err = openPath(path)
	if err != nil {
		return -1, st, err
	}

	err = unix.Fstat(fd, &st)
	if err == nil && !slices.Contains([]uint32{unix.S_IFDIR, unix.S_IFREG, unix.S_IFSOCK}, st.Mode&unix.S_IFMT) {
		err = errors.New("the source is neither a directory nor a regular file")
	}

	if err != nil {
		return -1, st, errors.Join(err, unix.Close(fd))
	}

	return fd, st, nil
}

// removeFileMountPoint removes the empty file that runc creates as a mount point if the image has no file at path. The
// empty file would otherwise remain in the root after the file is removed from the spec.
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

	lower, err := layers{s}.lowerDirs(set.Origin)
	if err != nil {
		return err
	}

	for _, layer := range lower {
		if _, err := os.Lstat(layer + inside); !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}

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

// openPath opens a path with O_PATH. It fails if any component is a symlink, because a jail that shares a host
// directory could have planted that symlink.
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

// bind bind-mounts an open file or directory at the target path. It sets the mount's flags before it attaches the
// mount, so that a crash cannot leave a read-only volume writable.
func bind(from int, target, userNamespace string, readOnly, recursive bool) error {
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

	if userNamespace != "" {
		if err := userns.Shift(tree, userNamespace); err != nil {
			return err
		}
	}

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

func (m mounts) Unmount(ctx context.Context, target string) (err error) {
	defer wrap(&err, "unmount", target)

	dataset, _, _ := strings.Cut(strings.TrimPrefix(target, m.DataDir+"/"), "/")
	file := m.tableFile(m.DataDir + "/" + dataset + contentDir)

	table, err := loadTable(file)
	if err != nil {
		return err
	}

	at := slices.IndexFunc(table.Volumes, func(v volumeMount) bool { return table.Root+v.Path == target })
	if at < 0 {
		return m.unmountFromHost(target)
	}

	// Keep the entry while a jail has this root. Only the table prevents a volume in use from being restored or
	// deleted.
	if err := jails(m).checkRootUnused(table.Root); err != nil {
		return err
	}

	table.Volumes = slices.Delete(table.Volumes, at, at+1)
	if len(table.Volumes) == 0 {
		return os.Remove(file)
	}

	return saveState(ctx, file, table)
}

// unmountFromHost removes a real mount below DataDir. It first checks that target is in the kernel's mount table,
// because a symlink in the path could otherwise lead to an unrelated mount.
func (m mounts) unmountFromHost(target string) error {
	all, err := mountsBelow(m.DataDir)
	if err != nil {
		return err
	}

	if !slices.ContainsFunc(all, func(info *mountinfo.Info) bool { return info.Mountpoint == target }) {
		return driver.ErrNotMounted
	}

	return unmount(target)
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
