package download

import (
	"fmt"
	"io/fs"
	"os"
	"path"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// An owner is the user and the group of downloaded files. A replaced file does not keep its own: whoever
// owned the old program could change the new one.
type owner struct {
	uid int
	gid int
}

func (o owner) String() string { return fmt.Sprintf("%d:%d", o.uid, o.gid) }

func (o owner) attr(mode fs.FileMode) host.Attr {
	a := attr(mode)
	a.UID = &o.uid
	a.GID = &o.gid

	return a
}

// lookUpOwner returns the declared owner, or else the one that Keel runs as.
func lookUpOwner(req handler.Request) (owner, error) {
	uid, err := lookUp(req, "owner", accounts.Users(), os.Geteuid())
	if err != nil {
		return owner{}, err
	}

	gid, err := lookUp(req, "group", accounts.Groups(), os.Getegid())

	return owner{uid: uid, gid: gid}, err
}

func lookUp(req handler.Request, key string, from accounts.Source, fallback int) (id int, err error) {
	name := req.Params[key]
	if name == "" {
		return fallback, nil
	}

	id, err = from.ID(req.Files, name)
	if err != nil {
		return 0, fmt.Errorf("%s: %s %w", key, req.Values().Show(name), err)
	}

	return id, nil
}

// isKeel reports whether new directories have this owner anyway.
func (o owner) isKeel() bool { return o == owner{uid: os.Geteuid(), gid: os.Getegid()} }

// take gives a directory to the owner.
func (o owner) take(tree *host.Tree, dir string) (changed bool, err error) {
	return tree.Chattr(dir, host.Attr{UID: &o.uid, GID: &o.gid, Last: host.Refuse})
}

// misowned returns the directories of an archive that have yet to get its owner, each after those in it. One
// that holds anything else is not the archive's: its owner could replace that.
func (d desired) misowned(files *host.View, members manifest) []string {
	if d.owner.isKeel() {
		return nil
	}

	isDirectory := map[string]bool{} // by relative path, also for those that the archive only implies

	for name, member := range members {
		isDirectory[name] = member.Mode.IsDir()

		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			isDirectory[dir] = true
		}
	}

	dirs, _ := d.misownedIn(files, isDirectory, ".")

	return dirs
}

// misownedIn searches one directory, and reports whether it holds only members.
func (d desired) misownedIn(files *host.View, isDirectory map[string]bool, dir string) (dirs []string, isOwn bool) {
	info, statErr := files.Lstat(d.path + "/" + dir)

	names, err := files.List(d.path + "/" + dir)
	if err != nil || statErr != nil || !info.IsDir() {
		return nil, false
	}

	isOwn = dir != "."

	for _, name := range names {
		name = path.Join(dir, name)
		descend, isMember := isDirectory[name]

		if descend {
			var below []string

			below, isMember = d.misownedIn(files, isDirectory, name)
			dirs = append(dirs, below...)
		}

		isOwn = isOwn && isMember
	}

	ofThirdUser := info.UID != d.owner.uid && info.UID != os.Geteuid()

	switch {
	case !isOwn && ofThirdUser: // Keel would not enter directories of another owner there
		return nil, false
	case isOwn && d.owner != owner{uid: info.UID, gid: info.GID}:
		dirs = append(dirs, path.Join(d.path, dir))
	}

	return dirs, isOwn
}
