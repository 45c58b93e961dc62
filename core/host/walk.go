package host

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	linkType = fs.ModeSymlink
	maxLinks = 40 // as in the kernel
)

// A directory is a directory that a walk holds open.
type directory struct {
	fd   int
	uid  int
	gid  int
	id   fileID
	view *View // set if this is the view's root, whose descriptor must stay open
}

func (d directory) close() {
	if d.view == nil {
		closeFD(d.fd)
	}

	runtime.KeepAlive(d.view)
}

// A dirEntry is a resolved path: a name in an open directory, and the file found there.
type dirEntry struct {
	dir      directory
	name     string // "." for the directory itself
	path     string // on the machine, without symlinks
	there    bool
	info     Info           // if it exists
	followed []followedLink // symlinks that led here
	linked   bool           // a symlink in the last component led here
	w        *walk
}

func (e *dirEntry) close() { e.dir.close() }

// checkOwner returns an error if e was reached through an untrusted user's symlink, and info shows
// that the file belongs to someone else. Call it again after opening the file, in case the file was
// swapped in between.
func (e *dirEntry) checkOwner(info Info) error {
	for _, l := range e.followed {
		if err := l.check(e.w, e.path, info); err != nil {
			return err
		}
	}

	return nil
}

// walkOptions control a walk.
type walkOptions struct {
	follow  bool                             // follow a symlink in the last component
	noLinks bool                             // refuse all symlinks
	mkdir   func(w *walk, name string) error // creates a missing directory, except in a symlink's target
}

// A step is one item of work in resolving a path. Usually it is a path component to look up. If end
// is set, it instead means "this symlink is now fully resolved, so check who owns its destination".
type step struct {
	name   string
	linked bool // from a symlink's text
	end    *followedLink
}

// A walk resolves one path, starting at the root.
type walk struct {
	view  *View
	opts  walkOptions
	at    directory
	above []fileID // parents of at, the root first
	names []string // names of those directories and of at
	todo  []step   // in reverse order
	links []string // symlinks on the way
	steps int

	levels    []level     // the directories down to at, starting with the first that others may be able to write to
	linkers   []writer    // untrusted users who own the symlinks on the way, or could have renamed them
	loose     *looseError // see CheckFixed
	tookRoute bool        // see followRoute

	// stickyEntries are the paths on the way that only the sticky bit and their owner protect from being replaced.
	stickyEntries []string
}

// walk resolves a path. Only the last component may be missing. The caller closes the
// result.
func (v *View) walk(path string, o walkOptions) (*dirEntry, error) {
	if path == "" || strings.IndexByte(path, 0) >= 0 {
		return nil, unix.EINVAL
	}

	if v.IsDrafted(path) {
		v.draft.hasGuessed = true
	}

	_, p, err := v.start(path, o)
	return p, err
}

// start resolves path, which the caller has already validated. It returns the resolver's final
// state, even after an error, and the directory entry that the path leads to.
func (v *View) start(path string, o walkOptions) (*walk, *dirEntry, error) {
	w := &walk{view: v, opts: o, at: v.top()}
	w.push(w.followRoute(path), false)

	p, err := w.run()
	if err != nil {
		w.at.close()
		return w, nil, err
	}

	w.rememberRoute(path)
	return w, p, nil
}

// Symlinks returns the paths of the symlinks that are followed when path is resolved, up to the first error. The
// returned paths contain no other symlink.
func (v *View) Symlinks(path string) []string {
	w, p, err := v.start(path, walkOptions{follow: true})
	if err == nil {
		p.close()
	}

	return w.links
}

// push splits the path text into components, and queues them to be resolved next. linked says that
// text is the target of a symlink. A trailing slash is treated as "/.".
func (w *walk) push(text string, linked bool) {
	parts := strings.Split(text, "/")
	if last := parts[len(parts)-1]; last == "" || last == "." {
		w.todo = append(w.todo, step{name: ".", linked: linked})
	}

	for i := len(parts) - 1; i >= 0; i-- {
		if parts[i] != "" && parts[i] != "." {
			w.todo = append(w.todo, step{name: parts[i], linked: linked})
		}
	}
}

func (w *walk) run() (*dirEntry, error) {
	for len(w.todo) > 0 {
		s := w.todo[len(w.todo)-1]
		w.todo = w.todo[:len(w.todo)-1]
		var err error

		switch {
		case s.end != nil:
			err = s.end.checkHere(w)
		case s.name == ".": // stays in the directory
		case s.name == "..":
			err = w.up()
		case w.last():
			p, err := w.finish(s)
			if p != nil || err != nil {
				return p, err
			}
		default:
			err = w.enter(s)
		}

		if err != nil {
			return nil, err
		}
	}

	info, err := fstat(w.at.fd, ".")
	if err != nil {
		return nil, err
	}

	return &dirEntry{
		dir:   w.at,
		name:  ".",
		path:  w.path(),
		there: true,
		info:  info,
		w:     w,
	}, nil
}

// last reports whether no path component is left to resolve.
func (w *walk) last() bool {
	// Steps with an end are not components. They only ask for a symlink's destination to be
	// checked.
	for _, s := range w.todo {
		if s.end == nil {
			return false
		}
	}

	return true
}

// path returns the machine's path of the current directory.
func (w *walk) path() string { return "/" + strings.Join(w.names, "/") }

func (w *walk) join(name string) string {
	return strings.TrimSuffix(w.path(), "/") + "/" + name
}

// enter moves the walk into the directory that s names. If s names a symlink, enter queues the symlink's target
// instead.
func (w *walk) enter(s step) error {
	made := false
	for { // retry, because another process may change the entry between two system calls
		fd, err := openDir(w.at.fd, s.name)
		if err == nil {
			return w.into(fd, s.name)
		}

		mayCreate := w.opts.mkdir != nil && !s.linked && !made
		if errors.Is(err, unix.ENOENT) && mayCreate {
			if err := w.mayUse(); err != nil {
				return err
			}
			if err := w.opts.mkdir(w, s.name); err != nil {
				return err
			}

			made = true
			continue
		}

		if errors.Is(err, unix.ENOENT) && s.linked {
			return fmt.Errorf("a symlink leads to %s, which does not exist: %w", w.join(s.name), err)
		}
		mayBeSymlink := errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.EMLINK)
		if !mayBeSymlink {
			return err
		}

		text, info, err := readLink(w.at.fd, s.name)
		if err == nil {
			return w.link(s.name, text, info)
		}
		if !errors.Is(err, unix.EINVAL) {
			return err
		}

		info, err = lstatat(w.at.fd, s.name)
		if err != nil {
			return err
		}
		if !info.IsDir() {
			return fmt.Errorf("%s is %s, not a directory: %w", w.join(s.name), info.Kind(), unix.ENOTDIR)
		}

		// It has become a directory in the meantime, so try again.
		if err := w.count(s.name); err != nil {
			return err
		}
	}
}

// count guards path resolution against endless loops. Call it for each followed symlink and each
// retry. After maxLinks calls, it returns ELOOP.
func (w *walk) count(name string) error {
	w.steps++
	if w.steps > maxLinks {
		return fmt.Errorf("%s: more than %d symlinks: %w", w.join(name), maxLinks, unix.ELOOP)
	}

	return nil
}

// into makes an opened subdirectory the walk's current directory. It fails, and closes fd, if an untrusted user could
// have moved the subdirectory there from elsewhere.
func (w *walk) into(fd int, name string) error {
	var access acl

	info, err := fstat(fd, name)
	if err == nil {
		access, err = directoryACL(fd, info)
	}
	if err == nil {
		err = w.pass(info, access, name)
	}

	if err != nil {
		closeFD(fd)
		return err
	}

	w.above = append(w.above, w.at.id)
	w.at.close()
	w.at = directory{fd: fd, uid: info.UID, gid: info.GID, id: info.id}

	return nil
}

// link follows the named symlink, by queueing the components of its target before the remaining ones.
func (w *walk) link(name, text string, info Info) error {
	path := w.join(name)
	if w.opts.noLinks {
		return fmt.Errorf("%s is a symlink, which is not allowed here", path)
	}

	if err := w.count(name); err != nil {
		return err
	}

	magic, err := magicLinks(w.at)
	if err != nil {
		return err
	}
	if magic {
		return fmt.Errorf("%s is a magic link of proc, which may lead out of this root: refused", path)
	}
	if text == "" {
		return unix.ENOENT
	}

	w.links = append(w.links, path)
	w.noteLookup(name, &info)

	writers := w.writers()
	if !w.view.trusts(info.UID) {
		writers = slices.Insert(writers, 0, writer{kind: owningUser, id: info.UID})
	}

	if writers != nil {
		w.todo = append(w.todo, step{end: &followedLink{path: path, writers: writers}})
		w.linkers = append(w.linkers, writers...)
	}

	w.push(text, true)

	if text[0] == '/' {
		w.at.close()
		w.at = w.view.top()
		w.above = nil
		w.names = nil
		w.levels = nil
	}

	return nil
}

// up goes to the parent directory, but never above the root. It returns an error if the
// directory was moved since the walk entered it.
func (w *walk) up() error {
	n := len(w.above)
	if n == 0 {
		return nil
	}

	fd, err := openDir(w.at.fd, "..")
	if err != nil {
		return err
	}

	info, err := fstat(fd, "..")
	if err == nil && info.id != w.above[n-1] {
		err = fmt.Errorf("%s was moved while Keel was resolving the path: %w", w.path(), unix.EAGAIN)
	}

	if err != nil {
		closeFD(fd)
		return err
	}

	if last := len(w.levels) - 1; last >= 0 {
		w.levels = w.levels[:last]
	}

	w.at.close()
	w.at = directory{fd: fd, uid: info.UID, gid: info.GID, id: info.id}
	w.above = slices.Clip(w.above[:n-1]) // the slices may be shared with a cached route
	w.names = slices.Clip(w.names[:n-1])

	return nil
}

// locked explains a "read-only file system" error by naming the symlink that led to that file
// system, if there was one. It returns other errors unchanged.
func (w *walk) locked(name string, err error) error {
	if len(w.links) == 0 || !IsReadOnly(err) {
		return err
	}
	return fmt.Errorf("the symlink %s leads to %s: %w", w.links[0], w.join(name), err)
}

// finish looks up s, the last component of a path, and returns its directory entry. If s is a
// symlink to follow, finish queues the symlink's target and returns nil, and the caller must
// continue resolving.
func (w *walk) finish(s step) (*dirEntry, error) {
	e := &dirEntry{
		dir:    w.at,
		name:   s.name,
		path:   w.join(s.name),
		linked: s.linked,
		w:      w,
	}

	for i := len(w.todo) - 1; i >= 0; i-- {
		e.followed = append(e.followed, *w.todo[i].end)
	}

	info, err := lstatat(w.at.fd, s.name)
	if errors.Is(err, unix.ENOENT) {
		for _, l := range e.followed { // check the directory instead, whose owner can replace what is created there
			if err := l.checkHere(w); err != nil {
				return nil, err
			}
		}

		return e, nil
	}

	if err != nil {
		return nil, err
	}

	if info.mode.Type() == linkType && (w.opts.follow || w.opts.noLinks) {
		text, info, err := readLink(w.at.fd, s.name)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) { // no longer a symlink
			w.todo = append(w.todo, s)
			return nil, w.count(s.name)
		}

		if err != nil {
			return nil, err
		}

		return nil, w.link(s.name, text, info)
	}

	w.noteLookup(s.name, &info)

	e.there = true
	e.info = info
	if err := e.checkOwner(info); err != nil {
		return nil, err
	}

	return e, nil
}
