package host

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// This file implements the ownership rule; see View. Whoever can write to a directory can rename its entries, so a name
// below that directory may lead to something else than the administrator meant. Each check closes one way to gain by that.

// Inspecting returns a View that also reads the files in root's directories below a user's, such as a ~/.ssh of root.
// It shows what another program would find. Writing there is still refused. Closing v closes it.
func (v *View) Inspecting() *View {
	with := *v
	with.inspects = true

	return &with
}

// Purging returns a View for removing the files that a directory happens to hold. It refuses every directory of root
// that another user could have renamed. Closing v closes it.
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

// mayUse returns an error if the walk is in a directory of root that a writer could have put in the place of another.
//
// Below a user's own directory, that is any directory of root. In a directory that root shares, such as a web root with
// mode 2775, subdirectories of root are the normal case, so only those that are closed to the writer are refused.
func (w *walk) mayUse() error {
	for _, wr := range w.writers() {
		if w.at.uid == 0 && wr.kind == owningUser && !w.isInstaller(wr) {
			return fmt.Errorf("%s is root's, and %s may have renamed it: refused; give it to a user", w.path(), wr)
		}
	}

	return w.checkRootsDirectories(len(w.names), func(l level, wr writer) bool {
		// A purge removes files that nobody has named, so even a public directory must be the right one.
		return wr.kind != owningUser && (w.view.purges || l.isClosedTo(wr))
	})
}

// mayUseTree replaces mayUse for a change to the whole tree below top. Renaming within that tree makes no difference,
// but a writer could still have put a private directory of root in the place of the tree itself.
func (w *walk) mayUseTree(top string) error {
	return w.checkRootsDirectories(strings.Count(top, "/"), level.isClosedTo)
}

// suspects returns the writers who could gain by a change of attributes in the walk's current directory. top is
// Attr.WholeTree, and may be empty.
//
// If the change covers a whole tree, renaming within that tree gains nothing. But a writer of a directory above the
// tree could have moved a private file from there into the tree, or put a directory of root in the place of the tree.
func (w *walk) suspects(top string) (suspects []writer) {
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

// isInstaller reports whether a writer is a system account in /etc. Installers such as Kubespray give /etc/kubernetes
// to such an account, and keep the subdirectory ssl for root.
func (w *walk) isInstaller(wr writer) bool {
	return wr.kind == owningUser && wr.id < firstLoginID && strings.HasPrefix(w.path(), "/etc/")
}

// checkRootsDirectories finds the directories of root on the way that a writer could have renamed, but cannot write
// to. It returns an error for the first that isRefused selects, and ignores those deeper than maxDepth.
func (w *walk) checkRootsDirectories(maxDepth int, isRefused func(level, writer) bool) error {
	var above []writer

	for _, l := range w.levels {
		for _, wr := range above {
			isOutOfReach := l.info.UID == 0 && !slices.Contains(l.writers, wr) && !w.isInstaller(wr)

			if l.depth <= maxDepth && isOutOfReach && isRefused(l, wr) {
				return fmt.Errorf("%s is root's, and %s may have renamed it: refused; "+
					"move it to a directory that only root can write to", l.path, wr)
			}
		}

		above = append(above, l.writers...)
	}

	return nil
}

// isClosedTo reports whether a directory keeps a writer from listing or entering it.
func (l level) isClosedTo(wr writer) bool {
	mayBeInGroup := wr.isUser() && l.info.GID != 0 && l.info.mode&0o050 == 0o050

	return !wr.has(0o5, l.info) && !mayBeInGroup
}

// openContent is open for a caller that gets the content.
func (e *dirEntry) openContent() (*file, error) {
	if err := e.w.mayUse(); err != nil && e.there && !e.w.view.inspects {
		return nil, err
	}

	return e.open()
}

// CheckOwners returns the error with which the ownership rule would refuse to change a path, once the changes in the
// draft are made. It does not consider ACLs.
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

// checkLink applies the ownership rule to the destination of a symlink, if that exists.
func (d *Draft) checkLink(link string) error {
	destination := d.Resolve(link, Follow)

	info, err := d.Stat(destination)
	if err != nil {
		return nil //nolint:nilerr // the access itself reports the error
	}

	from, _ := d.walkTo(path.Dir(link)) // only the writers on the way matter
	to, _ := d.walkTo(path.Dir(destination))

	return followedLink{path: link, writers: from.writers()}.check(to, destination, info)
}

// walkTo imitates a walk to a directory without symlinks, as far as that exists.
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

// pass notes that the walk goes on to a directory in the current one, if it may. access is the child's ACL, or nil.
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

// mayEnter keeps a user from bringing in a directory. rename(2) moves a directory to another parent only with write
// permission on that directory. So a user cannot have brought one of another owner from elsewhere, unless that owner
// shares it with her through a group, or it is open to everyone.
func (w *walk) mayEnter(parent directory, child Info, name string) error {
	everyoneWrites := child.mode&0o002 != 0
	if w.view.trusts(parent.uid) || parent.uid == child.UID || !everyoneWrites {
		return nil
	}

	return fmt.Errorf("everyone may write to %s of %s, so %s may have moved it there: refused; run chmod o-w on it",
		w.join(name), userName(child.UID), userName(parent.uid))
}

// followedLink is a symlink that a walk followed, with those who made it or could have renamed it.
type followedLink struct {
	path    string
	writers []writer
}

// check keeps a writer from leading Keel to the files of others with a symlink. The walk w has followed the symlink to
// path. For a user who owns the symlink or a directory above it, the destination must be that user's. For any other
// writer, it must be writable, or lie below a directory that is.
func (l followedLink) check(w *walk, path string, destination Info) error {
	for _, wr := range l.writers {
		isShared := wr.kind != owningUser && (wr.has(0o2, destination) || slices.Contains(w.writers(), wr))

		if !wr.is(destination.UID) && !isShared {
			return fmt.Errorf(
				"%s is a symlink that %s made or may replace, and leads to %s of %s: refused; name that path itself",
				l.path, wr, path, userName(destination.UID))
		}
	}

	return nil
}

// checkHere is check for a symlink that leads to the walk's current directory.
func (l followedLink) checkHere(w *walk) error { return l.check(w, w.path(), Info{UID: w.at.uid}) }

// mayOpenUp keeps a writer from getting the private file or directory of another owner by renaming it to one whose
// owner, group or mode admits that writer.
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

	return fmt.Errorf("it is private to user %d, and %s may have renamed it: refused; check its content, and change it by hand",
		f.info.UID, writers[outsider])
}

// directoryACL returns the ACL of an open directory, or nil unless that ACL can grant write permission.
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
