package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// lockPoll is the interval between attempts to take a held lock.
const lockPoll = 50 * time.Millisecond

// LockedError is the error that Lock returns if ctx was done while another process held the lock. Cause is the error of
// ctx.
type LockedError struct {
	By    string // such as "process 12 (keel apply)"
	Cause error

	// PID and Who identify the holder, if it is known. Who is the argument that the holder passed to Lock.
	PID int
	Who string
}

func (e *LockedError) Error() string {
	return fmt.Sprintf("held by %s: %v", e.By, e.Cause)
}

// Unwrap returns the error of the context.
func (e *LockedError) Unwrap() error { return e.Cause }

// Lock takes the host lock for one run. If another process holds the lock, Lock waits until ctx is done, and then
// returns a *LockedError. It tries once even if the deadline of ctx has already passed. After 2 s it reports the wait
// as a note (see WithNotes). The string argument describes this process to others that wait for the lock, and must not
// contain secrets.
//
// The lock is a flock on run/keel/lock below the root. The kernel releases it when its holder dies, so a leftover lock
// file blocks nobody. The lock is not re-entrant, not even within a process: take it around a run, never in handlers or
// in Put.
func (t *Tree) Lock(ctx context.Context, who string) (unlock func(), err error) {
	unlock, err = t.lock(ctx, who)
	if t.uid != 0 && errors.Is(err, fs.ErrPermission) && !errors.Is(err, errImmutable) {
		return nil, fmt.Errorf("root %s: lock %s/lock: %w: run keel as root, or as the owner of the root",
			t.root.Name(), runtimeDir, err)
	}

	return unlock, pathError("lock", runtimeDir+"/lock", err)
}

func (t *Tree) lock(ctx context.Context, who string) (func(), error) {
	if err := ctx.Err(); errors.Is(err, context.Canceled) {
		return nil, err
	}

	p, err := t.privateDir()
	if err != nil {
		return nil, err
	}
	defer p.close()

	fd, err := t.await(ctx, "this machine", func() (int, string, error) { return tryLock(p.dir.fd) })
	if err != nil {
		return nil, err
	}

	text := fmt.Sprintf("%d %s\n", os.Getpid(), strings.ReplaceAll(who, "\n", " "))
	isNewHolder := holderIn(fd) != text

	t.recoverLock(p.dir, isNewHolder)

	if isNewHolder { // otherwise the file keeps its time; see LockTenure
		truncateErr := unix.Ftruncate(fd, 0)
		writeErr := writeFD(fd, []byte(text))
		if err := errors.Join(truncateErr, writeErr); err != nil {
			closeLocked(fd)
			return nil, err
		}
	}

	return sync.OnceFunc(func() { closeLocked(fd) }), nil
}

// LockTenure returns when the host lock last passed to another process, or to a holder with another description. It
// returns the zero time if the lock has never been taken. While the result stays the same, the holder may keep what it
// has learned under the lock, although it releases the lock in between.
func (t *Tree) LockTenure() (time.Time, error) {
	info, err := t.Lstat(runtimeDir + "/lock")
	if IsMissing(err) {
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}

	return info.ModTime(), nil
}

// LockDirectory locks the directory at which t was opened, without creating a file there. Use it for a directory that
// is not the root of a machine. It waits like Lock, but cannot name the holder. This lock and the host lock do not
// exclude each other.
func (t *Tree) LockDirectory(ctx context.Context) (unlock func(), err error) {
	name := t.root.Name()
	if err := ctx.Err(); errors.Is(err, context.Canceled) {
		return nil, pathError("lock", name, err)
	}

	fd, err := t.await(ctx, name, func() (fd int, holder string, err error) {
		fd, err = t.top().reopen()
		if err != nil {
			return -1, "", err
		}

		return lockOpen(fd, func(int) string { return "" })
	})
	if err != nil {
		return nil, pathError("lock", name, err)
	}

	t.Forget() // the last holder may have been killed, and left temporary files
	return sync.OnceFunc(func() { closeLocked(fd) }), nil
}

// LockPath takes a lock on a directory of the host, and waits for it like LockDirectory.
func (t *Tree) LockPath(ctx context.Context, dir string) (unlock func(), err error) {
	fd, err := t.await(ctx, dir, func() (int, string, error) { return t.tryLockPath(dir) })
	if err != nil {
		return nil, pathError("lock", dir, err)
	}

	return sync.OnceFunc(func() { closeLocked(fd) }), nil
}

// IsLocked reports whether any process, including this one, has locked dir with LockPath.
func (t *Tree) IsLocked(dir string) bool {
	fd, _, err := t.tryLockPath(dir)
	if fd >= 0 {
		closeLocked(fd)
	}

	return err == nil && fd < 0
}

func (t *Tree) tryLockPath(dir string) (fd int, holder string, err error) {
	p, err := t.walk(dir+"/.", walkOptions{})
	if err != nil {
		return -1, "", err
	}
	defer p.close()

	fd, err = p.dir.reopen()
	if err != nil {
		return -1, "", err
	}

	return lockOpen(fd, func(int) string { return "" })
}

// await repeats an attempt to take a lock, until the attempt returns a locked descriptor or ctx is done.
func (t *Tree) await(ctx context.Context, what string, try func() (fd int, holder string, err error)) (fd int, err error) {
	poll := time.NewTicker(lockPoll)
	defer poll.Stop()

	noteAfter := time.NewTimer(t.noteAfter)
	defer noteAfter.Stop()

	for {
		fd, holder, err := try()
		if err != nil || fd >= 0 {
			return fd, err
		}

		select {
		case <-ctx.Done():
			pid, who, _ := strings.Cut(strings.TrimSpace(holder), " ")
			held := &LockedError{By: describe(holder), Who: who, Cause: ctx.Err()}
			held.PID, _ = strconv.Atoi(pid) // 0 if unknown

			return -1, held
		case <-noteAfter.C:
			t.note("waiting for the lock of %s, held by %s", what, describe(holder))
		case <-poll.C:
		}
	}
}

// recoverLock cleans up after the previous holder of the host lock, which may have been killed. It
// removes abandoned temporary files from dir. It also clears the Tree's caches if that holder was another one.
func (t *Tree) recoverLock(dir directory, isNewHolder bool) {
	if isNewHolder {
		t.Forget()
	}

	_ = t.sweeper.sweep(dir, true) // after an error, the next Lock tries again
}

// tryLock tries once to take the lock file in an open directory. If another process holds the lock, it returns the
// descriptor -1 and the text of the lock file, which describes that process.
func tryLock(dir int) (fd int, holder string, err error) {
	if info, err := lstatat(dir, "lock"); err == nil && info.mode.Type() != 0 {
		return -1, "", fmt.Errorf("the lock file is %s, not a regular file: remove it, then run again", info.Kind())
	}

	fd, err = openLock(dir)
	if err != nil {
		return -1, "", err
	}

	return lockOpen(fd, holderIn)
}

// lockOpen locks an open file. If another process holds the lock, it closes the file, and
// fd is -1.
func lockOpen(open int, holderOf func(fd int) string) (fd int, holder string, err error) {
	err = lockFD(open)
	if err == nil {
		return open, "", nil
	}

	if errors.Is(err, unix.EWOULDBLOCK) {
		holder = holderOf(open)
		err = nil
	}

	closeFD(open)
	return -1, holder, err
}

// openLock opens the lock file and creates it if missing. It sets the mode to 0600 regardless of the umask, because a
// user other than root could otherwise not open the file again.
func openLock(dir int) (fd int, err error) {
	open := func() (int, error) {
		return openat(dir, "lock", unix.O_RDWR|unix.O_CREAT|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0o600)
	}

	fd, err = open()
	if errors.Is(err, unix.EACCES) && unix.Fchmodat(dir, "lock", 0o600, 0) == nil { // its creator died before Fchmod
		fd, err = open()
	}

	if err != nil {
		if why := immutableFlag(dir, "lock", false); why != "" {
			err = immutableError("", why)
		}
		return -1, err
	}

	info, err := fstat(fd, "lock")
	if err == nil && info.mode.Perm() != 0o600 {
		err = unix.Fchmod(fd, 0o600)
	}

	if err != nil {
		closeFD(fd)
		return -1, err
	}

	return fd, nil
}

// holderIn returns the text that the current or last holder wrote to the lock file.
func holderIn(fd int) string {
	var buf [512]byte
	n, err := readerAt(fd).ReadAt(buf[:], 0)
	if err != nil && !atEnd(err) {
		n = 0
	}

	return string(buf[:n])
}

// describe formats the text of a lock file for messages, as in "process 12 (keel apply)".
func describe(text string) string {
	pid, who, ok := strings.Cut(strings.TrimSpace(text), " ")
	if !ok {
		return "another process"
	}

	return fmt.Sprintf("process %s (%s)", pid, who)
}
