package host

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"
)

// IsNoSpace reports whether err says that a disk or a quota is full.
func IsNoSpace(err error) bool {
	return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)
}

// IsReadOnly reports whether err says that a file system is read-only.
func IsReadOnly(err error) bool { return errors.Is(err, unix.EROFS) }

// IsBusy reports whether err says that a file is in use or is a mount point.
func IsBusy(err error) bool {
	return errors.Is(err, unix.EBUSY) || errors.Is(err, unix.ETXTBSY)
}

// pathError wraps err with the action, the path and advice, unless err has advice already.
// It returns nil for nil.
func pathError(verb, path string, err error) error {
	if err == nil {
		return nil
	}

	var advice string
	_, hasAdvice := errors.AsType[*hintedError](err)

	switch {
	case hasAdvice: // do not add advice twice
	case IsNoSpace(err):
		advice = "free some space, then run again"
	case IsReadOnly(err):
		advice = "remount it writable, then run again"
	case IsBusy(err):
		advice = "unmount it, or stop the process that uses it"
	}

	if advice == "" {
		return fmt.Errorf("%s %s: %w", verb, path, err)
	}

	return &hintedError{fmt.Errorf("%s %s: %w: %s", verb, path, err, advice)}
}

// hintedError marks an error whose text already contains advice, so that pathError adds no more.
type hintedError struct{ error }

func (e *hintedError) Unwrap() error { return e.error }

// mountPointError is the error for a path on which something is mounted. It satisfies IsBusy.
type mountPointError string

func (e mountPointError) Error() string {
	return fmt.Sprintf("is a mount point: unmount %s, or use the path of the file that is mounted there", string(e))
}

func (mountPointError) Is(target error) bool { return target == unix.EBUSY }

// ownerError wraps an error of chown with the owner that could not be set. It returns nil for nil.
func ownerError(uid, gid int, err error) error {
	if errors.Is(err, unix.EPERM) {
		return fmt.Errorf("chown to %d:%d (requires root and a file system that stores owners): %w", uid, gid, err)
	}
	if err != nil {
		return fmt.Errorf("chown to %d:%d: %w", uid, gid, err)
	}

	return nil
}

// IsMissing reports whether err says that a path certainly does not exist: the last component is missing, or a parent
// is missing or is not a directory.
func IsMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR)
}
