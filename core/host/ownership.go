package host

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// This file has the ownership rule; see View. Below a user's directory, a name says nothing about what it leads to,
// because she can rename all that is there. Each check closes one way in which she could gain by that.

// Inspecting returns a View that also reads the files in root's directories below a user's, such as a ~/.ssh of root.
// It shows what another program would find. Writing there is still refused. Closing v closes it.
func (v *View) Inspecting() *View {
	with := *v
	with.inspects = true

	return &with
}

// mayUse returns an error if the walk is in a directory of root that a user could have put in the place of another.
// System accounts in /etc do not count: installers such as Kubespray give /etc/kubernetes to one, and keep ssl for root.
func (w *walk) mayUse() error {
	const firstLoginUID = 1000

	renamer := slices.IndexFunc(w.users, func(uid int) bool { return uid >= firstLoginUID || !strings.HasPrefix(w.path(), "/etc/") })
	if w.at.uid != 0 || renamer < 0 {
		return nil
	}

	return fmt.Errorf("%s is root's, and %s may have renamed it: refused; give it to a user", w.path(), userName(w.users[renamer]))
}

// openContent is open for a caller that gets the content.
func (p *dirEntry) openContent() (*file, error) {
	if err := p.w.mayUse(); err != nil && p.there && !p.w.view.inspects {
		return nil, err
	}

	return p.open()
}

func userName(uid int) string { return fmt.Sprint("user ", uid) }

// CheckOwners returns the error with which the ownership rule would refuse to change a path, once the changes in the
// draft are made.
func (d *Draft) CheckOwners(name string, last Link) error {
	for link := path.Clean(name); link != path.Dir(link); link = path.Dir(link) {
		at := d.Resolve(link, Replace)
		if d.link(at) == "" || (link == name && last != Follow) {
			continue
		}

		destination := d.Resolve(at, Follow)
		w, _ := d.walkTo(path.Dir(at)) // only its users matter

		if info, err := d.Stat(destination); err == nil {
			if err := (followedLink{path: at, owners: w.users}).checkOwner(destination, info.UID); err != nil {
				return err
			}
		}
	}

	w, err := d.walkTo(path.Dir(d.Resolve(name, last)))
	if err != nil {
		return err
	}

	return w.mayUse()
}

// walkTo imitates a walk to a directory without symlinks, as far as that exists.
func (d *Draft) walkTo(dir string) (*walk, error) {
	w := &walk{view: d.view, at: directory{uid: d.view.owner}}

	for name := range strings.SplitSeq(dir[1:], "/") {
		info, err := d.Stat(w.join(name))
		if err != nil {
			break
		}

		if err := w.pass(info, name); err != nil {
			return w, err
		}

		w.at.uid = info.UID
	}

	return w, nil
}

// pass notes that the walk goes on to a directory in the current one, if it may.
func (w *walk) pass(child Info, name string) error {
	if err := w.mayEnter(w.at, child, name); err != nil {
		return err
	}

	if !w.view.trusts(child.UID) {
		w.users = append(w.users, child.UID)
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

// checkOwner keeps a user from leading Keel to the files of others with a symlink.
func (l followedLink) checkOwner(path string, uid int) error {
	for _, owner := range l.owners {
		if owner != uid {
			return fmt.Errorf(
				"%s is a symlink that %s made or may replace, and leads to %s of %s: refused; name that path itself",
				l.path, userName(owner), path, userName(uid))
		}
	}

	return nil
}

// mayOpenUp keeps a user from getting the private file or directory of another owner by renaming it to one whose
// owner, group or mode admits her.
func (p *dirEntry) mayOpenUp(f *file, wanted resolvedAttr) error {
	isPrivate := f.info.mode&0o004 == 0 || (f.info.IsDir() && f.info.mode&0o001 == 0)
	renamer := slices.IndexFunc(p.w.users, func(uid int) bool { return uid != f.info.UID })

	mode := f.info.mode
	if wanted.mode != nil {
		mode = *wanted.mode
	}

	getsOwner := wanted.uid != f.info.UID && slices.Contains(p.w.users, wanted.uid)
	getsGroup := wanted.gid != f.info.GID && mode&0o070 != 0
	admitsMore := getsOwner || getsGroup || mode&^f.info.mode&0o077 != 0

	if !isPrivate || renamer < 0 || !admitsMore || (f.info.IsDir() && isEmptyDir(f.fd)) {
		return nil
	}

	return fmt.Errorf("it is private to user %d, and user %d may have renamed it: refused; check its content, and change it by hand",
		f.info.UID, p.w.users[renamer])
}
