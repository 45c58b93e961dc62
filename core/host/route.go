package host

import (
	"errors"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A route is the way from the root to a directory, as a walk has checked it. It has no
// symlink, and only trusted users can write to its directories.
type route struct {
	id    fileID
	above []fileID // as in walk
	names []string
}

// RememberRoutes makes v check the owners of the directories above a file once, instead of
// for each file. Later walks still open the file's directory by its path, without following
// a symlink, and start again from the root unless they find the directory that was checked.
//
// It is for a command that reads many files, changes nothing and ends soon: it does not
// notice that a directory on the way gets another owner. Call it before v is in use.
// The routes to Keel's own files are always remembered, until Forget.
func (v *View) RememberRoutes() { v.routesEverywhere = true }

// routeTo returns the directory of a file, relative to the root. It returns false unless the
// view remembers routes and the path is clean, so that the directory is its last but one step.
func (v *View) routeTo(file string) (dir string, ok bool) {
	remembers := v.routesEverywhere || OwnPath(file)
	if !remembers || !path.IsAbs(file) || path.Clean(file) != file {
		return "", false
	}

	dir, _ = path.Split(file)
	dir = strings.Trim(dir, "/")

	return dir, dir != ""
}

// followRoute moves a new walk to the directory of file, if the route is known and still
// leads there. It returns the path that is left to walk.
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
		return file // the full walk explains why
	}

	info, err := fstat(fd, dir)
	if err != nil || info.id != route.id || w.view.mayHaveWriters(info) {
		closeFD(fd)
		return file
	}

	w.at.close()
	w.at = directory{fd: fd, uid: info.UID, gid: info.GID, id: info.id}
	w.above = slices.Clip(route.above) // shared, so an append must copy them
	w.names = slices.Clip(route.names)
	w.tookRoute = true

	return path.Base(file)
}

// rememberRoute records the route of a walk that has reached file.
func (w *walk) rememberRoute(file string) {
	if w.tookRoute || len(w.links) > 0 || len(w.levels) > 0 {
		return
	}

	if dir, ok := w.view.routeTo(file); ok {
		w.view.routes.Store(dir, route{id: w.at.id, above: w.above, names: w.names})
	}
}

// lacks reports with one system call that a path is missing, as most of Keel's records are. It is false if only a walk
// can tell, as behind a symlink. The owners on the way do not matter: who could move a directory could remove the file.
func (v *View) lacks(file string) bool { return errors.Is(v.probe(file), unix.ENOENT) }

// IsDirect reports with one system call that a path has no symlink, not even at its end. It is false if only a walk
// can tell, as without RememberRoutes.
func (v *View) IsDirect(file string) bool { return meansNoSymlink(v.probe(file)) }

func meansNoSymlink(err error) bool {
	return err == nil || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ENOENT)
}

// probe is tryDirectory for a path whose route the view remembers.
func (v *View) probe(file string) error {
	if _, ok := v.routeTo(file); !ok {
		return errors.ErrUnsupported
	}

	return v.tryDirectory(file)
}

// tryDirectory returns the error of opening a clean absolute path as a directory, without following any symlink.
func (v *View) tryDirectory(file string) error {
	top := v.top()
	defer top.close()

	fd, err := openBeneath(top.fd, file[1:])
	if err == nil {
		closeFD(fd)
	}

	return err
}
