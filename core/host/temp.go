package host

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"golang.org/x/sys/unix"
)

// A temp is a new file, directory or symlink under a temporary name. Its creator holds a lock on the file or directory,
// so that the cleanup of abandoned temporary files does not remove it.
type temp struct {
	fd   int // -1 for a symlink
	dir  directory
	name string // empty: already renamed
	flag int    // for unlinkat
}

// rename moves the file to its final name, replacing any existing entry.
func (tmp *temp) rename(dir directory, name string) error {
	err := retryEINTR(func() error { return unix.Renameat(tmp.dir.fd, tmp.name, dir.fd, name) })
	if err == nil {
		tmp.name = ""
	}

	return err
}

// renameNew moves the file to its final name, or returns EEXIST if that name is taken. A plain rename would replace an
// empty directory that is in use.
func (tmp *temp) renameNew(dir directory, name string) error {
	err := retryEINTR(func() error { return renameNew(tmp.dir.fd, tmp.name, dir.fd, name) })
	if err == nil {
		tmp.name = ""
	}

	return err
}

// discard closes the temporary file, and removes it unless it was renamed.
func (tmp *temp) discard() {
	if tmp.name != "" {
		_ = unix.Unlinkat(tmp.dir.fd, tmp.name, tmp.flag) // after an error, a later sweep removes it
	}
	if tmp.fd >= 0 {
		closeLocked(tmp.fd)
	}
}

// checkEmpty returns an error unless the new directory is empty. Call it before changing the directory's owner or mode.
// A user who can write to the parent could have swapped in someone's private directory before Keel opened it, and the
// change would then expose that directory's files.
func (tmp *temp) checkEmpty() error {
	fd, err := openat(tmp.fd, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}

	names, err := namesIn(fd)
	if err != nil {
		return err
	}
	if len(names) > 0 {
		return errors.New("another process replaced the new directory during creation")
	}

	return nil
}

const (
	tempPrefix = ".keel-"
	tempSuffix = ".tmp"
	tempDigits = 16
)

// isTemp reports whether name has the form that Keel uses for temporary files.
func isTemp(name string) bool {
	digits, hasPrefix := strings.CutPrefix(name, tempPrefix)
	digits, hasSuffix := strings.CutSuffix(digits, tempSuffix)
	isHex := strings.Trim(digits, "0123456789abcdef") == ""

	return hasPrefix && hasSuffix && isHex && len(digits) == tempDigits
}

// newTemp creates a temporary file by calling the given function with a random name. It first removes abandoned
// temporary files from the parent directory. It tries another name if the name is taken, or if another process's
// cleanup removes the new file. The flag argument is what unlinkat needs to remove the file.
func (t *Tree) newTemp(parent directory, flag int, create func(name string) (fd int, err error)) (*temp, error) {
	if err := t.sweeper.sweep(parent, false); err != nil {
		return nil, err
	}

	for range 100 {
		var id [tempDigits / 2]byte
		t.mu.Lock()
		_, err := io.ReadFull(t.random, id[:])
		t.mu.Unlock()

		if err != nil {
			return nil, fmt.Errorf("make a temporary name: %w", err)
		}

		name := fmt.Sprintf("%s%x%s", tempPrefix, id, tempSuffix)
		fd, err := create(name)
		if errors.Is(err, unix.EEXIST) {
			continue
		}
		if err != nil {
			return nil, err
		}

		tmp := &temp{fd: fd, dir: parent, name: name, flag: flag}
		if fd < 0 || tmp.claim() {
			return tmp, nil
		}

		tmp.discard()
	}

	return nil, fmt.Errorf("make a temporary name: %w", unix.EEXIST)
}

// claim locks the temporary file, and reports whether the file still exists. Another process's cleanup of abandoned
// temporary files may have removed it before it was locked. On a file system without locks, only the host lock protects
// the file from that cleanup.
func (tmp *temp) claim() bool {
	if err := lockFD(tmp.fd); errors.Is(err, unix.EWOULDBLOCK) {
		return false
	}

	info, err := fstat(tmp.fd, tmp.name)
	return err == nil && info.Links > 0
}

// lockFD takes an exclusive flock on an open file without waiting. It returns EWOULDBLOCK if the file is already
// locked.
func lockFD(fd int) error {
	return retryEINTR(func() error { return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) })
}

// closeLocked releases the flock of an open file, and closes the file. Closing alone is not enough, because a process
// that has just been forked shares the lock until it executes its program.
func closeLocked(fd int) {
	_ = unix.Flock(fd, unix.LOCK_UN) // after an error, closing still releases the lock
	closeFD(fd)
}

// tempFile creates an empty file that only its owner may read.
func (t *Tree) tempFile(parent directory) (*temp, error) {
	return t.newTemp(parent, 0, func(name string) (int, error) {
		return openat(parent.fd, name, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW, 0o600)
	})
}

// tempDir creates an empty directory that only its owner may enter.
func (t *Tree) tempDir(parent directory) (*temp, error) {
	return t.newTemp(parent, unix.AT_REMOVEDIR, func(name string) (int, error) {
		if err := unix.Mkdirat(parent.fd, name, 0o700); err != nil {
			return -1, err
		}

		open := func() (int, error) {
			return openat(parent.fd, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		}

		fd, err := open()
		if errors.Is(err, unix.EACCES) && unix.Fchmodat(parent.fd, name, 0o700, 0) == nil { // because of the umask
			fd, err = open()
		}
		if errors.Is(err, unix.ENOENT) {
			return -1, unix.EEXIST // removed by a sweep: try another name
		}
		if err != nil {
			_ = unix.Unlinkat(parent.fd, name, unix.AT_REMOVEDIR) // after an error, a later sweep removes it
		}

		return fd, err
	})
}

// tempLink creates a symlink under a temporary name.
func (t *Tree) tempLink(parent directory, text string) (*temp, error) {
	return t.newTemp(parent, 0, func(name string) (int, error) {
		return -1, unix.Symlinkat(text, parent.fd, name)
	})
}
