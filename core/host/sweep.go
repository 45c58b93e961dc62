package host

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// A sweeper removes leftovers, which are the temporary files of a Put whose process was killed. It caches which
// directories have none. The zero value is ready to use. It is safe for concurrent use.
type sweeper struct {
	mu    sync.Mutex
	swept map[fileID]bool // directories without leftovers
}

// Forget clears the View's caches: which directories have no abandoned temporary files, which paths have been checked,
// and which files are mounted. Call it before each pass. Lock calls it if another process has held the lock in the
// meantime.
func (v *View) Forget() {
	v.routes.Clear()
	v.mounted.forget()

	v.sweeper.mu.Lock()
	defer v.sweeper.mu.Unlock()
	v.sweeper.swept = nil
}

// Leftovers counts the temporary files that killed Keel processes have left in the directory of
// path. Files that are in use, or cannot be listed or removed, are not counted. info is an optional
// speed-up: pass the result of Stat, Lstat or Load for path, or the zero value.
func (v *View) Leftovers(path string, last Link, info Info) (n int, err error) {
	if v.draft != nil || v.sweeper.isClean(info.dir) {
		return 0, nil
	}

	err = v.withParent(path, last, func(d directory) error {
		n, err = v.sweeper.scan(d, false, false)
		return err
	})
	if errors.Is(err, fs.ErrPermission) {
		return 0, nil
	}

	return n, pathError("look for temporary files beside", path, err)
}

// Sweep removes the files that Leftovers counts, and reports that in a note. The caller must hold the host lock,
// because on some file systems Keel cannot tell which temporary files are in use.
func (t *Tree) Sweep(path string, last Link) error {
	err := t.withParent(path, last, func(d directory) error {
		n, err := t.sweeper.scan(d, true, false)
		if n > 0 {
			t.note("%s: removed %d temporary file(s) that an interrupted run left next to it", path, n)
		}

		return err
	})

	return pathError("remove temporary files beside", path, err)
}

// withParent calls f with the parent directory of path. It does nothing if that directory is missing or not writable.
func (v *View) withParent(path string, last Link, f func(d directory) error) error {
	p, err := v.walk(path, walkOptions{follow: last == Follow})
	if IsMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer p.close()

	if p.dir.checkCreate() != nil {
		return nil
	}

	return f(p.dir)
}

// sweep removes the abandoned temporary files in a directory. With the deep flag, it also removes abandoned temporary
// directories that are not empty.
func (s *sweeper) sweep(d directory, deep bool) error {
	_, err := s.scan(d, true, deep)
	return err
}

// isClean reports whether dir is already known to contain no abandoned temporary files.
func (s *sweeper) isClean(dir fileID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.swept[dir]
}

// scan counts the abandoned temporary files in a directory. With the remove flag, it also removes them. If it found
// none or was asked to remove them, it then caches the directory as clean.
func (s *sweeper) scan(d directory, remove, deep bool) (n int, err error) {
	if s.isClean(d.id) {
		return 0, nil
	}

	fd, err := d.reopen()
	if err != nil {
		return 0, err
	}

	names, err := tempsIn(fd)
	if err != nil {
		return 0, err
	}

	for _, name := range names {
		if d.leftover(name, remove, deep) {
			n++
		}
	}

	if n > 0 && !remove {
		return n, nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.swept == nil {
		s.swept = map[fileID]bool{}
	}

	s.swept[d.id] = true
	return n, nil
}

// tempsIn returns the names of the temporary files in an open directory, and closes fd. It reads in batches, so that a
// large directory is never held in memory.
func tempsIn(fd int) (temps []string, err error) {
	dir := os.NewFile(uintptr(fd), "directory")
	for err == nil {
		var names []string
		names, err = dir.Readdirnames(1024)
		for _, name := range names {
			if isTemp(name) {
				temps = append(temps, name)
			}
		}
	}

	if errors.Is(err, io.EOF) {
		err = nil
	}

	return temps, errors.Join(err, dir.Close())
}

// leftover reports whether the named temporary file is abandoned, which means that no process has locked it. With the
// remove flag, it also removes the file. After any error, it keeps the file and returns false.
func (d directory) leftover(name string, remove, deep bool) bool {
	info, err := lstatat(d.fd, name)
	if err != nil {
		return false
	}

	flags := unix.O_RDONLY | unix.O_NOFOLLOW | unix.O_NONBLOCK
	unlink := 0
	switch info.mode.Type() {
	case linkType: // cannot be locked, but exists for only two system calls and holds no data
		return !remove || unix.Unlinkat(d.fd, name, 0) == nil
	case fs.ModeDir:
		flags |= unix.O_DIRECTORY
		unlink = unix.AT_REMOVEDIR
	case 0: // a regular file
	default:
		return false
	}

	fd, err := openat(d.fd, name, flags, 0)
	if err != nil {
		return false
	}
	defer closeFD(fd)

	if lockFD(fd) != nil {
		return false
	}
	if deep && info.IsDir() {
		empty(fd)
	}
	if remove {
		return unix.Unlinkat(d.fd, name, unlink) == nil
	}

	return !info.IsDir() || isEmptyDir(fd)
}

// isEmptyDir reports whether an open directory is certainly empty.
func isEmptyDir(dir int) bool {
	fd, err := openat(dir, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}

	names, err := namesIn(fd)
	return err == nil && len(names) == 0
}

// empty recursively removes the contents of an open directory. It does not descend into other mounts, and ignores
// errors.
func empty(dir int) {
	fd, err := openat(dir, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return
	}

	names, _ := namesIn(fd) // a directory that cannot be listed cannot be removed either
	for _, name := range names {
		if unix.Unlinkat(dir, name, 0) == nil {
			continue
		}

		sub, err := openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		if err != nil {
			continue
		}
		if sameMount(dir, sub) {
			empty(sub)
		}

		closeFD(sub)
		_ = unix.Unlinkat(dir, name, unix.AT_REMOVEDIR)
	}
}

// sameMount reports whether two open directories are certainly on one mount.
func sameMount(a, b int) bool {
	first, firstErr := fstat(a, "")
	second, secondErr := fstat(b, "")
	if firstErr != nil || secondErr != nil {
		return false
	}

	return first.id.dev == second.id.dev && mountOf(a) == mountOf(b)
}
