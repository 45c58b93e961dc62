package host

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// openTop are the flags to open the root itself. They follow symlinks.
const openTop = unix.O_PATH | unix.O_DIRECTORY

// openDir opens a directory for walking, which requires only search permission. A
// symlink gives ENOTDIR.
func openDir(dir int, name string) (int, error) {
	return openat(dir, name, openTop|unix.O_NOFOLLOW, 0)
}

// openBeneath is openDir for a path of several components, none of which may be a symlink.
// It fails before Linux 5.6.
func openBeneath(dir int, path string) (int, error) {
	return unix.Openat2(dir, path, &unix.OpenHow{
		Flags:   openTop | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
}

// readLink returns the target and the attributes of a symlink, or EINVAL if name is not a symlink.
func readLink(dir int, name string) (string, Info, error) {
	fd, err := openat(dir, name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return "", Info{}, err
	}
	defer closeFD(fd)

	info, err := fstat(fd, name)
	if err != nil {
		return "", Info{}, err
	}
	if info.mode.Type() != linkType {
		return "", Info{}, unix.EINVAL
	}

	text, err := readlinkat(fd, "")
	return text, info, err
}

// procRoot is the inode of the top directory of every proc file system.
const procRoot = 1

// magicLinks reports whether the symlinks in a directory are magic links of proc. The symlinks in proc's top directory,
// such as self and mounts, are ordinary ones.
func magicLinks(d directory) (bool, error) {
	kind, err := fsType(d.fd)
	return kind == unix.PROC_SUPER_MAGIC && d.id.ino != procRoot, err
}

// kernelFS returns the name of the kernel file system that a directory is on, or "".
func kernelFS(d directory) (string, error) {
	kind, err := fsType(d.fd)
	if err != nil {
		return "", err
	}

	switch kind {
	case unix.PROC_SUPER_MAGIC:
		return "proc", nil
	case unix.SYSFS_MAGIC:
		return "sysfs", nil
	case unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC:
		return "cgroup", nil
	case unix.DEVPTS_SUPER_MAGIC:
		return "devpts", nil
	case unix.DEBUGFS_MAGIC:
		return "debugfs", nil
	case unix.TRACEFS_MAGIC:
		return "tracefs", nil
	case unix.SECURITYFS_MAGIC:
		return "securityfs", nil
	case unix.SELINUX_MAGIC:
		return "selinuxfs", nil
	case unix.EFIVARFS_MAGIC:
		return "efivarfs", nil
	case unix.BPF_FS_MAGIC:
		return "bpf", nil
	}

	return "", nil
}

// readOnly reports whether an open directory is on a read-only mount.
func readOnly(d directory) (bool, error) {
	var st unix.Statfs_t
	err := retryEINTR(func() error { return unix.Fstatfs(d.fd, &st) })
	return st.Flags&unix.ST_RDONLY != 0, err
}

func fsType(fd int) (int64, error) {
	var st unix.Statfs_t
	err := retryEINTR(func() error { return unix.Fstatfs(fd, &st) })
	return int64(st.Type), err // narrower on other architectures
}

// renameNew renames a file, or returns EEXIST if the new name is taken. On a file system that cannot do this
// atomically, it falls back to renameIfAbsent.
func renameNew(oldDir int, oldName string, newDir int, newName string) error {
	err := unix.Renameat2(oldDir, oldName, newDir, newName, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) {
		return renameIfAbsent(oldDir, oldName, newDir, newName)
	}

	return err
}

// chownLink changes the owner of the entry, which must still be a symlink.
func (e *dirEntry) chownLink(uid, gid int) error {
	fd, err := openat(e.dir.fd, e.name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer closeFD(fd)

	info, err := fstat(fd, e.name)
	if err != nil {
		return err
	}
	if info.mode.Type() != linkType {
		return e.wrongKind(info, "a symlink")
	}

	return unix.Fchownat(fd, "", uid, gid, unix.AT_EMPTY_PATH)
}

// birthTime returns when an open file was created, in Unix nanoseconds, or 0 if that is unknown.
func birthTime(fd int) int64 {
	// On overlayfs, the first change copies a file to the upper layer, which gives it a new birth time.
	if kind, err := fsType(fd); err != nil || kind == unix.OVERLAYFS_SUPER_MAGIC {
		return 0
	}

	var st unix.Statx_t

	err := retryEINTR(func() error { return unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &st) })
	if err != nil || st.Mask&unix.STATX_BTIME == 0 {
		return 0
	}

	return time.Unix(st.Btime.Sec, int64(st.Btime.Nsec)).UnixNano()
}
