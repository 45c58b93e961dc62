package host

import (
	"errors"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A route is the cached result of a walk from the root to a directory, which lets later walks skip the checks. Only a
// path without symlinks is cached, and only if no untrusted user can write to a directory on it.
type route struct {
	id    fileID
	above []fileID // as in walk
	names []string
}

// RememberRoutes makes v check the owners of the directories above a file once, instead of for each file. Later walks
// still open the file's directory by its path, without following a symlink. If that is not the directory that was
// checked, they start again from the root.
//
// Use it for a short-lived command that reads many files and changes nothing, because v no longer notices when a
// directory on the way gets another owner. Call it before v is in use. The routes to Keel's own files are always
// remembered, until Forget.
func (v *View) RememberRoutes() { v.routesEverywhere = true }

// routeTo returns the key for a file in the cache of directories whose path has already been checked. The key is the
// file's directory, relative to the root. The second result is false if the view does not use the cache for this file.
// It is also false unless the path is clean and absolute, because only then is the directory certain to be the walk's
// last step before the file.
func (v *View) routeTo(file string) (dir string, ok bool) {
	remembers := v.routesEverywhere || OwnPath(file)
	if !remembers || !path.IsAbs(file) || path.Clean(file) != file {
		return "", false
	}

	dir, _ = path.Split(file)
	dir = strings.Trim(dir, "/")

	return dir, dir != ""
}

// followRoute skips the checks of a file's parent directories, if an earlier walk has checked them and the path still
// leads to the same directory. It moves the new walk directly there, and returns the part of the path that is left to
// resolve.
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

// lacks reports whether a file is certainly missing, using only one system call. This is a shortcut for Keel's own
// record files, most of which do not exist. The result is false if only a full walk can decide, for example behind a
// symlink.
//
// It does not check who owns the directories, because a user who could move a directory on the way could also remove
// the file.
func (v *View) lacks(file string) bool { return errors.Is(v.probe(file), unix.ENOENT) }

// IsDirect reports whether a path is certainly free of symlinks, including its last component. It uses only one system
// call. It returns false if only a full walk can decide, for example without RememberRoutes.
func (v *View) IsDirect(file string) bool { return meansNoSymlink(v.probe(file)) }

func meansNoSymlink(err error) bool {
	return err == nil || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ENOENT)
}

// probe tries to open a path as a directory in one system call, without following symlinks, and returns the error. It
// returns errors.ErrUnsupported unless the view may take shortcuts for this path (see RememberRoutes).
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
