package host

import (
	"golang.org/x/sys/unix"
)

// openTop are the flags to open the root itself. They follow symlinks.
const openTop = unix.O_SEARCH | unix.O_DIRECTORY

// openDir opens a directory for walking, which requires only search permission. A
// symlink gives ENOTDIR or EMLINK.
func openDir(dir int, name string) (int, error) {
	return openat(dir, name, openTop|unix.O_NOFOLLOW, 0)
}

// openBeneath always fails, because FreeBSD cannot refuse symlinks in all components of a path.
func openBeneath(int, string) (int, error) {
	return -1, unix.ENOTSUP
}

// readLink returns the target and the attributes of a symlink, or EINVAL if name is not a symlink. That takes separate
// system calls, so readLink checks that the same symlink is there before and after. A symlink's target never changes.
func readLink(dir int, name string) (string, Info, error) {
	for range 8 {
		var before, after unix.Stat_t
		if err := unix.Fstatat(dir, name, &before, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return "", Info{}, err
		}

		if before.Mode&unix.S_IFMT != unix.S_IFLNK {
			return "", Info{}, unix.EINVAL
		}

		text, err := readlinkat(dir, name)
		if err != nil {
			return "", Info{}, err
		}

		if err := unix.Fstatat(dir, name, &after, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return "", Info{}, err
		}

		sameFile := idOf(&before) == idOf(&after) && before.Gen == after.Gen
		unchanged := before.Uid == after.Uid && before.Ctim == after.Ctim
		if sameFile && unchanged {
			return text, infoOf(name, &before), nil
		}
	}

	return "", Info{}, unix.EBUSY
}

// magicLinks reports whether symlinks in a directory are magic links of proc.
func magicLinks(d directory) (bool, error) {
	kind, err := fsType(d.fd)
	return kind == "procfs" || kind == "linprocfs" || kind == "fdescfs", err
}

// kernelFS returns the name of the kernel file system that a directory is on, or "".
func kernelFS(d directory) (string, error) {
	kind, err := fsType(d.fd)
	switch kind {
	case "procfs", "linprocfs", "linsysfs", "fdescfs", "devfs":
		return kind, err
	}

	return "", err
}

// readOnly reports whether an open directory is on a read-only mount.
func readOnly(d directory) (bool, error) {
	var st unix.Statfs_t
	err := retryEINTR(func() error { return unix.Fstatfs(d.fd, &st) })
	return st.Flags&unix.MNT_RDONLY != 0, err
}

func fsType(fd int) (string, error) {
	var st unix.Statfs_t
	if err := retryEINTR(func() error { return unix.Fstatfs(fd, &st) }); err != nil {
		return "", err
	}

	return unix.ByteSliceToString(st.Fstypename[:]), nil
}

// renameNew renames a file, or returns EEXIST if the new name is taken. FreeBSD has no atomic call for this.
func renameNew(oldDir int, oldName string, newDir int, newName string) error {
	return renameIfAbsent(oldDir, oldName, newDir, newName)
}

// chownLink changes the owner of a symlink. It does nothing in a directory that untrusted users can write to. The
// system call takes a name, and such a user could swap that name for another file.
func (e *dirEntry) chownLink(uid, gid int) error {
	if e.w.here().writers != nil {
		return nil
	}

	return unix.Fchownat(e.dir.fd, e.name, uid, gid, unix.AT_SYMLINK_NOFOLLOW)
}

// birthTime returns when an open file was created, in Unix nanoseconds, or 0 if that is unknown.
func birthTime(fd int) int64 {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return 0
	}

	return max(st.Btim.Nano(), 0)
}
