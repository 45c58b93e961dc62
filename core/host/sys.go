package host

import (
	"errors"

	"golang.org/x/sys/unix"
)

// retryEINTR repeats a call that a signal interrupted.
func retryEINTR(f func() error) error {
	for {
		if err := f(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// openat opens the named file in an open directory. Child processes do not inherit the descriptor.
func openat(dir int, name string, flags int, perm uint32) (fd int, err error) {
	err = retryEINTR(func() error {
		fd, err = unix.Openat(dir, name, flags|unix.O_CLOEXEC, perm)
		return err
	})

	return fd, err
}

// fstat describes an open file.
func fstat(fd int, name string) (Info, error) {
	var st unix.Stat_t
	if err := retryEINTR(func() error { return unix.Fstat(fd, &st) }); err != nil {
		return Info{}, err
	}

	return infoOf(name, &st), nil
}

// lstatat describes the named file in an open directory, without following a symlink.
func lstatat(dir int, name string) (Info, error) {
	var st unix.Stat_t
	err := retryEINTR(func() error { return unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW) })
	if err != nil {
		return Info{}, err
	}

	return infoOf(name, &st), nil
}

// readlinkat returns the text of a symlink of any length.
func readlinkat(dir int, name string) (string, error) {
	for size := 256; ; size *= 2 {
		buf := make([]byte, size)
		n, err := unix.Readlinkat(dir, name, buf)
		if err != nil {
			return "", err
		}
		if n < size {
			return string(buf[:n]), nil
		}
	}
}

// readFD reads from the current position; n is 0 at the end.
func readFD(fd int, buf []byte) (n int, err error) {
	err = retryEINTR(func() error {
		n, err = unix.Read(fd, buf)
		return err
	})

	return max(n, 0), err
}

// writeFD writes all of buf.
func writeFD(fd int, buf []byte) error {
	for len(buf) > 0 {
		n := 0
		err := retryEINTR(func() (err error) {
			n, err = unix.Write(fd, buf)
			return err
		})
		if err != nil {
			return err
		}

		buf = buf[n:]
	}

	return nil
}

// syncFD writes a file or directory to disk. It ignores EINVAL and ENOTSUP, which mean that the file system cannot sync
// directories.
func syncFD(fd int) error {
	err := retryEINTR(func() error { return unix.Fsync(fd) })
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOTSUP) {
		return nil
	}

	return err
}

// closeFD closes a descriptor and ignores the error. Use it only for a file that was not written, or is already synced.
func closeFD(fd int) { _ = unix.Close(fd) }

// renameIfAbsent renames a file, or returns EEXIST if the new name exists. The check and the rename are not atomic: an
// empty directory that is created between the two is replaced.
func renameIfAbsent(oldDir int, oldName string, newDir int, newName string) error {
	_, err := lstatat(newDir, newName)
	switch {
	case err == nil:
		return unix.EEXIST
	case !errors.Is(err, unix.ENOENT):
		return err
	}

	return unix.Renameat(oldDir, oldName, newDir, newName)
}
