package volumefs

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// MakeHostPath creates a missing directory on the host, and its parents, with mode 0755 as Docker does. The path must
// be clean and absolute. MakeHostPath refuses to create directories through a symlink, because a jail may have planted
// the symlink to make the agent create directories elsewhere on the host.
func MakeHostPath(path string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	dir, err := os.Open("/")
	if err != nil {
		return err
	}

	for name := range strings.SplitSeq(path[1:], "/") {
		child, err := enter(dir, name)
		_ = dir.Close() // read-only

		if err != nil {
			return &fs.PathError{Op: "create", Path: path, Err: err}
		}

		dir = child
	}

	return dir.Close()
}

// enter opens the named subdirectory, and creates it first if it is missing.
func enter(parent *os.File, name string) (*os.File, error) {
	err := unix.Mkdirat(int(parent.Fd()), name, 0o755)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}

	fd, err := unix.Openat(int(parent.Fd()), name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}

	return os.NewFile(uintptr(fd), name), nil
}
