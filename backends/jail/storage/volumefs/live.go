package volumefs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage"
)

const (
	// maxRounds limits the rounds of copying while the jails still run.
	maxRounds = 4

	// smallRemainder is the amount of changed data, in bytes, below which another round is not worthwhile.
	smallRemainder = 8 << 20
)

// A stamp is the metadata that is compared to detect that a file has changed.
type stamp struct {
	inode   uint64
	size    int64
	changed unix.Timespec
}

func stampOf(st *unix.Stat_t) stamp {
	return stamp{inode: st.Ino, size: st.Size, changed: st.Ctim}
}

// isSettled reports whether the file's last change was more than settleTime before the given time. Any further change
// will then give the file a different change time, and so be noticed. The caller must read the clock before it reads
// the file's metadata.
func (s stamp) isSettled(now unix.Timespec) bool {
	return time.Duration(now.Nano()-s.changed.Nano()) > settleTime
}

// errChanged means that a file was replaced or changed while it was being copied or compared.
var errChanged = errors.New("the file has changed during the copy")

// isTransient reports whether an error may be due to a jail that is changing its files.
func isTransient(err error) bool {
	// open returns EWOULDBLOCK if a process holds a lease on the file. For a symlink with O_NOFOLLOW, FreeBSD returns
	// EMLINK instead of ELOOP.
	transient := []error{errChanged, unix.ENOENT, unix.ELOOP, unix.EMLINK, unix.ENOTDIR, unix.ENXIO, unix.EWOULDBLOCK}

	return slices.ContainsFunc(transient, func(target error) bool { return errors.Is(err, target) })
}

func errMountPoint(name string) error {
	return fmt.Errorf("directory %q is on another file system: unmount that file system: %w", name, storage.ErrBusy)
}

// open opens a directory entry for reading, without following a symlink. It returns errChanged if the entry is no
// longer the file that the given stat result describes.
func open(parent int, name string, st *unix.Stat_t) (*os.File, error) {
	fd, err := unix.Openat(parent, name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}

	var opened unix.Stat_t
	err = unix.Fstat(fd, &opened)

	isSame := opened.Ino == st.Ino && opened.Mode&unix.S_IFMT == st.Mode&unix.S_IFMT
	if err == nil && !isSame {
		err = errChanged
	}

	if err != nil {
		_ = unix.Close(fd)
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}

	return os.NewFile(uintptr(fd), name), nil
}

func readSymlink(parent int, name string) (string, error) {
	target := make([]byte, unix.PathMax)

	length, err := unix.Readlinkat(parent, name, target)
	if errors.Is(err, unix.EINVAL) {
		return "", errChanged
	}

	if err != nil {
		return "", err
	}

	return string(target[:length]), nil
}
