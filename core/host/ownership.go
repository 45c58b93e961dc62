package host

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// This file implements the ownership rule; see View. A user who can write to a directory can rename its entries, so a
// path through that directory may lead to a different file than the administrator meant. Each check here blocks one way
// to exploit that.

// Inspecting returns a less strict View, for predicting what a program such as sshd will read. It
// can read a root-owned directory inside a user's directory, such as a root-owned ~/.ssh, which a
// normal View refuses. Writing there is still refused. Closing v also closes the result.
func (v *View) Inspecting() *View {
	with := *v
	with.inspects = true

	return &with
}

// Purging returns a stricter View, for removing whatever files a directory contains. It refuses every root-owned
// directory that another user could have renamed. Otherwise that user could move such a directory into place to have
// Keel delete its files. Closing the original View also closes the result.
func (v *View) Purging() *View {
	with := *v
	with.purges = true

	return &with
}

// Purging is View.Purging for a Tree.
func (t *Tree) Purging() *Tree {
	with := *t
	with.purges = true

	return &with
}

// mayUse keeps a user from tricking Keel into using one of root's directories by renaming it. It
// returns an error if the current directory belongs to root, and an untrusted user could have
// renamed it to this path.
func (w *walk) mayUse() error {
	// Below a user's own directory, every root-owned directory is refused. But root-owned
	// subdirectories are normal in a shared directory, such as a web root with mode 2775. There,
	// refuse only those that the other users cannot list or enter.
	for _, wr := range w.writers() {
		if w.at.uid == 0 && wr.kind == owningUser && !w.isInstaller(wr) {
			return fmt.Errorf("%s belongs to root, but %s may have renamed it to this path to redirect Keel: refused; "+
				"change its owner to a user other than root", w.path(), wr)
		}
	}

	return w.checkRootsDirectories(len(w.names), func(l level, wr writer) bool {
		// A purge removes files that no document names, so it must also refuse a public directory that may be swapped.
		return wr.kind != owningUser && (w.view.purges || l.isClosedTo(wr))
	})
}

// mayUseTree checks that a recursive change to the directory top is safe. It returns an error if an
// untrusted user could have renamed one of root's private directories to that path.
func (w *walk) mayUseTree(top string) error {
	// Unlike mayUse, ignore renames within the tree. They gain a user nothing, because all files
	// there are changed anyway.
	return w.checkRootsDirectories(strings.Count(top, "/"), level.isClosedTo)
}

// suspects returns the untrusted users and groups that could abuse a chmod or chown in the current
// directory, by renaming another file into place first. top is the top directory of a recursive
// change, or "" for a single file.
func (w *walk) suspects(top string) (suspects []writer) {
	// In a recursive change, renaming within the tree gains nothing. But someone who can write to a
	// directory above the tree could have moved a private file into the tree, or renamed a
	// root-owned directory to the path of the tree.
	depth := strings.Count(top, "/")

	if top == "" || w.checkRootsDirectories(depth, func(level, writer) bool { return true }) != nil {
		return w.writers()
	}

	for _, l := range w.levels {
		if l.depth < depth {
			suspects = append(suspects, l.writers...)
		}
	}

	return slices.DeleteFunc(suspects, w.isInstaller)
}

// isInstaller reports whether wr is a system account that owns a directory on the current path, and
// that path is below /etc. Keel accepts root-owned directories inside such a directory, because
// installers create them. For example, Kubespray gives /etc/kubernetes to a system account, but its
// subdirectory ssl to root.
func (w *walk) isInstaller(wr writer) bool {
	return wr.kind == owningUser && wr.id < firstLoginID && strings.HasPrefix(w.path(), "/etc/")
}

// checkRootsDirectories returns an error if an untrusted user could have renamed a root-owned
// directory into the first maxDepth components of the path. isRefused decides, for each such
// directory and user, whether that is a danger. Directories that the user can write to anyway are
// skipped.
func (w *walk) checkRootsDirectories(maxDepth int, isRefused func(level, writer) bool) error {
	var above []writer

	for _, l := range w.levels {
		for _, wr := range above {
			isOutOfReach := l.info.UID == 0 && !slices.Contains(l.writers, wr) && !w.isInstaller(wr)

			if l.depth <= maxDepth && isOutOfReach && isRefused(l, wr) {
				return fmt.Errorf("%s belongs to root, but %s may have renamed it to this path to redirect Keel: refused; "+
					"move it to a directory that only root can write to", l.path, wr)
			}
		}

		above = append(above, l.writers...)
	}

	return nil
}

// isClosedTo reports whether the directory's mode keeps the given user or group from listing or entering it.
func (l level) isClosedTo(wr writer) bool {
	mayBeInGroup := wr.isUser() && l.info.GID != 0 && l.info.mode&0o050 == 0o050

	return !wr.has(0o5, l.info) && !mayBeInGroup
}

// openContent opens the file for reading. To avoid leaking root's files, it refuses a file in a
// root-owned directory that an untrusted user could have renamed to this path. View.Inspecting
// turns that check off.
func (e *dirEntry) openContent() (*file, error) {
	if err := e.w.mayUse(); err != nil && e.there && !e.w.view.inspects {
		return nil, err
	}

	return e.open()
}

// CheckOwners predicts whether Keel would refuse to change a path because an untrusted user could redirect it (see
// View), once the draft's changes are made. It returns that error, or nil. It does not consider ACLs.
func (d *Draft) CheckOwners(name string, last Link) error {
	for link := path.Clean(name); link != path.Dir(link); link = path.Dir(link) {
		at := d.Resolve(link, Replace)
		if d.link(at) == "" || (link == name && last != Follow) {
			continue
		}

		if err := d.checkLink(at); err != nil {
			return err
		}
	}

	w, err := d.walkTo(path.Dir(d.Resolve(name, last)))
	if err != nil {
		return err
	}

	return w.mayUse()
}

// checkLink returns an error if an untrusted user controls a symlink and could use it to lead Keel to someone else's
// file. A missing destination is accepted.
func (d *Draft) checkLink(link string) error {
	destination := d.Resolve(link, Follow)

	info, err := d.Stat(destination)
	if err != nil {
		return nil // the access itself reports the error
	}

	from, _ := d.walkTo(path.Dir(link)) // only the writers on the way matter
	to, _ := d.walkTo(path.Dir(destination))

	return followedLink{path: link, writers: from.writers()}.check(to, destination, info)
}

// walkTo checks each directory on a path as a real access would, but with the planned owners and modes. The path must
// contain no symlinks. The walk stops at the first missing directory.
func (d *Draft) walkTo(dir string) (*walk, error) {
	w := &walk{view: d.view, at: directory{uid: d.view.owner}}

	for name := range strings.SplitSeq(dir[1:], "/") {
		info, err := d.Stat(w.join(name))
		if err != nil {
			break
		}

		if err := w.pass(info, nil, name); err != nil {
			return w, err
		}

		w.at.uid = info.UID
	}

	return w, nil
}

// pass checks that the subdirectory name is safe to enter, and appends it to the path resolved so
// far. child and access are the subdirectory's metadata and ACL. access may be nil.
func (w *walk) pass(child Info, access acl, name string) error {
	if err := w.mayEnter(w.at, child, name); err != nil {
		return err
	}

	w.noteLookup(name, &child)

	// Most walks pass only directories that nobody but root can write to, and need no levels.
	if len(w.levels) > 0 || w.view.mayHaveWriters(child) {
		w.levels = append(w.levels, w.view.newLevel(w.join(name), len(w.names)+1, child, access))
	}

	w.names = append(w.names, name)

	return nil
}

// mayEnter returns an error if the untrusted owner of parent could have moved someone else's
// directory there, because that directory, child, is world-writable.
func (w *walk) mayEnter(parent directory, child Info, name string) error {
	// Moving a directory to another parent requires write permission on it; see rename(2). A
	// directory that its owner shares through a group could be moved too, but is accepted.
	everyoneWrites := child.mode&0o002 != 0
	if w.view.trusts(parent.uid) || parent.uid == child.UID || !everyoneWrites {
		return nil
	}

	return fmt.Errorf("everyone may write to %s (owned by %s), so %s may have moved it there to redirect Keel: refused; "+
		"run chmod o-w on that directory",
		w.join(name), userName(child.UID), userName(parent.uid))
}

// A followedLink is a symlink that a walk has followed, with the untrusted users who own it or could have renamed it.
type followedLink struct {
	path    string
	writers []writer
}

// check returns an error if an untrusted user could be using the symlink to lead Keel to someone
// else's file. path and destination describe the file that the symlink leads to.
func (l followedLink) check(w *walk, path string, destination Info) error {
	// A user who owns the symlink, or a directory above it, must own the destination too. Anyone
	// else who could have renamed the symlink, such as a group, must be able to write to the
	// destination or to a directory above it.
	for _, wr := range l.writers {
		isShared := wr.kind != owningUser && (wr.has(0o2, destination) || slices.Contains(w.writers(), wr))

		if !wr.is(destination.UID) && !isShared {
			return fmt.Errorf(
				"%s is a symlink that %s made or may replace, and leads to %s (owned by %s): refused; "+
					"use that path instead of the symlink",
				l.path, wr, path, userName(destination.UID))
		}
	}

	return nil
}

// checkHere returns an error if an untrusted user could be using the symlink to lead Keel into someone else's
// directory. The symlink's destination must be the walk's current directory.
func (l followedLink) checkHere(w *walk) error { return l.check(w, w.path(), Info{UID: w.at.uid}) }

// mayOpenUp keeps a user from reading someone else's private file by renaming it to a path whose
// permissions Keel manages. It returns an error if wanted would widen access to f, and one of
// writers, who could have renamed f, cannot read it now. An empty directory is always accepted.
func (e *dirEntry) mayOpenUp(f *file, wanted resolvedAttr, writers []writer) error {
	mode := f.info.mode
	if wanted.mode != nil {
		mode = *wanted.mode
	}

	toRead := fs.FileMode(0o4)
	if f.info.IsDir() {
		toRead = 0o5
	}

	outsider := slices.IndexFunc(writers, func(wr writer) bool { return !wr.has(toRead, f.info) })

	// Keel does not know the members of a group, so any untrusted user may be one.
	mayBeNewOwner := func(wr writer) bool { return wr.is(wanted.uid) || (!wr.isUser() && !e.w.view.trusts(wanted.uid)) }

	getsOwner := wanted.uid != f.info.UID && slices.ContainsFunc(writers, mayBeNewOwner)
	getsGroup := wanted.gid != f.info.GID && mode&0o070 != 0
	admitsMore := getsOwner || getsGroup || mode&^f.info.mode&0o077 != 0

	if outsider < 0 || !admitsMore || (f.info.IsDir() && isEmptyDir(f.fd)) {
		return nil
	}

	return fmt.Errorf("the file is private to user %d, and %s may have renamed it to this path to gain access: refused; "+
		"check its content, and change it by hand",
		f.info.UID, writers[outsider])
}

// directoryACL returns the ACL of an open directory. It returns nil without reading the ACL if the mode shows that no
// ACL entry can grant write permission.
func directoryACL(fd int, info Info) (acl, error) {
	if info.mode&0o020 == 0 { // with an ACL, the group bits are its mask
		return nil, nil
	}

	access, err := aclAt(fd, ".")
	if errors.Is(err, fs.ErrPermission) {
		return nil, nil // this process cannot enter the directory, so the walk ends here anyway
	}

	return access, err
}
