package host

import (
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"
)

// runtimeDir is Keel's private directory on a machine. Only Keel's user may enter it, and a reboot removes it.
const runtimeDir = "/run/keel"

// privateDir opens runtimeDir, and creates it if it is missing.
func (t *Tree) privateDir() (*dirEntry, error) {
	if _, err := t.Mkdir("/run", 0o755); err != nil {
		return nil, err
	}

	if _, err := t.Own().Mkdir(runtimeDir, 0o700); err != nil {
		return nil, err
	}

	p, err := t.walk(runtimeDir+"/.", walkOptions{})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", runtimeDir, err)
	}

	if err := t.ownPrivate(p); err != nil {
		p.close()
		return nil, fmt.Errorf("open %s: %w", runtimeDir, err)
	}

	return p, nil
}

// ownPrivate returns an error unless a trusted user owns the directory e, and resets its mode to 0700 if necessary.
func (t *Tree) ownPrivate(e *dirEntry) error {
	if !t.trusts(e.info.UID) {
		return fmt.Errorf("the directory belongs to user %d: remove it", e.info.UID)
	}
	if e.info.mode.Perm() == 0o700 {
		return nil
	}

	fd, err := e.dir.reopen()
	if err != nil {
		return err
	}
	defer closeFD(fd)

	return setAccess(fd, nil, 0o700)
}

// Check validates content without installing it. It copies the content to a private temporary file with the given base
// name, calls f with the path of that file, and removes the file again. See Attr.Check.
func (t *Tree) Check(ctx context.Context, name string, content io.Reader, f func(ctx context.Context, path string) error) error {
	p, err := t.privateDir()
	if err != nil {
		return err
	}
	defer p.close()

	if err := t.sweeper.sweep(p.dir, true); err != nil {
		return err
	}

	tmp, err := t.tempDir(p.dir)
	if err != nil {
		return err
	}
	defer tmp.discard()
	defer empty(tmp.fd)                                   // removes what f created there
	defer func() { _ = unix.Unlinkat(tmp.fd, name, 0) }() // needs no free descriptor, unlike empty

	if err := copyTo(ctx, tmp.fd, name, content); err != nil {
		return fmt.Errorf("copy the new content to %s for validation: %w", runtimeDir, err)
	}

	if err := f(ctx, runtimeDir+"/"+tmp.name+"/"+name); err != nil {
		return fmt.Errorf("the new content failed validation: %w", err)
	}

	return nil
}

// copyTo copies the content to the named file in an open directory.
func copyTo(ctx context.Context, dir int, name string, content io.Reader) error {
	to, err := openat(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}

	chmodErr := unix.Fchmod(to, 0o600) // the umask may have reduced the mode
	copyErr := copyAll(ctx, to, content)
	closeErr := unix.Close(to)

	return errors.Join(chmodErr, copyErr, closeErr)
}
