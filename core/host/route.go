package host

import (
	"errors"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A route is a cache entry for a directory whose path has passed the ownership checks, so that
// later accesses can skip them. A path is cached only if it has no symlinks, and no directory that
// an untrusted user can write to.
type route struct {
	id    fileID
	above []fileID // as in walk
	names []string
}

// RememberRoutes speeds up reads by checking the owners of each directory path only once, instead
// of for every file. v still notices a replaced directory, but not a changed owner further up the
// path. So use it only for a short-lived command that changes nothing, and call it before v is in
// use.
//
// The paths to Keel's own files are always cached in this way, until Forget.
func (v *View) RememberRoutes() { v.routesEverywhere = true }

// routeTo returns the key for file in the cache of directories whose owners were already checked:
// the file's directory, relative to the root. ok is false if the cache must not be used for file.
func (v *View) routeTo(file string) (dir string, ok bool) {
	remembers := v.routesEverywhere || OwnPath(file)
	// Only in a clean, absolute path is the directory certain to be the last step before the file.
	if !remembers || !path.IsAbs(file) || path.Clean(file) != file {
		return "", false
	}

	dir, _ = path.Split(file)
	dir = strings.Trim(dir, "/")

	return dir, dir != ""
}

// followRoute jumps straight to the directory of file if that directory is cached as already
// checked. It returns what is left to resolve: the base name after a jump, and otherwise all of
// file.
func (w *walk) followRoute(file string) (rest string) {
	dir, ok := w.view.routeTo(file)
	if !ok {
		return file
	}

	known, ok := w.view.routes.Load(dir)
	if !ok {
		return file
	}
	route := known.(route)

	fd, err := openBeneath(w.at.fd, dir)
	if err != nil {
		return file // the full walk reports the error
	}

	info, err := fstat(fd, dir)
	if err != nil || info.id != route.id || w.view.mayHaveWriters(info) {
		closeFD(fd)
		return file
	}

	w.at.close()
	w.at = directory{fd: fd, uid: info.UID, gid: info.GID, id: info.id}
	w.above = slices.Clip(route.above) // the slices are shared, so an append must copy them
	w.names = slices.Clip(route.names)
	w.tookRoute = true

	return path.Base(file)
}

// rememberRoute caches that the directories above the given file have passed the checks, so that later walks can skip
// them. It caches nothing if the path has a symlink, or a directory that an untrusted user can write to.
func (w *walk) rememberRoute(file string) {
	if w.tookRoute || len(w.links) > 0 || len(w.levels) > 0 {
		return
	}

	if dir, ok := w.view.routeTo(file); ok {
		w.view.routes.Store(dir, route{id: w.at.id, above: w.above, names: w.names})
	}
}

// lacks is a fast test, with one system call, for whether file is missing. True is certain, whereas
// false means that the caller must resolve the path in the normal way.
//
// It needs no ownership checks, because a user who could redirect the path could also delete the
// file.
func (v *View) lacks(file string) bool { return errors.Is(v.probe(file), unix.ENOENT) }

// IsDirect is a fast test, with one system call, for whether the path file contains no symlinks.
// True is certain, whereas false may only mean that the fast test is unavailable (see
// RememberRoutes).
func (v *View) IsDirect(file string) bool { return meansNoSymlink(v.probe(file)) }

func meansNoSymlink(err error) bool {
	return err == nil || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ENOENT)
}

// probe tries to open file as a directory without following any symlink. The returned error tells
// the caller cheaply whether the path is missing or contains a symlink. It is errors.ErrUnsupported
// if this shortcut is not enabled for the path (see RememberRoutes).
func (v *View) probe(file string) error {
	if _, ok := v.routeTo(file); !ok {
		return errors.ErrUnsupported
	}

	return v.tryDirectory(file)
}

// tryDirectory tries to open a clean absolute path as a directory, without following any symlink, and returns the
// error.
func (v *View) tryDirectory(file string) error {
	top := v.top()
	defer top.close()

	fd, err := openBeneath(top.fd, file[1:])
	if err == nil {
		closeFD(fd)
	}

	return err
}
