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

// An owner is the user and group that downloaded files get. A replaced file does not keep its previous owner, because
// whoever owned the old program could then modify the new one.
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

// lookUpOwner returns the IDs of the declared owner and group. They default to the user and group that Keel runs as.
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

// isKeel reports whether o is the user and group that Keel runs as. New directories then need no change of owner.
func (o owner) isKeel() bool { return o == owner{uid: os.Geteuid(), gid: os.Getegid()} }

// take makes o the owner of a directory. It refuses a symlink.
func (o owner) take(tree *host.Tree, dir string) (changed bool, err error) {
	return tree.Chattr(dir, host.Attr{UID: &o.uid, GID: &o.gid, Last: host.Refuse})
}

// misowned returns the unpacked directories that do not have the declared owner yet. Subdirectories come before their
// parents. It omits a directory that also contains files from outside the archive, because the new owner could replace
// those files.
func (d desired) misowned(files *host.View, members manifest) []string {
	if d.owner.isKeel() {
		return nil
	}

	isDirectory := map[string]bool{} // by relative path; includes parents that the archive does not list

	for name, member := range members {
		isDirectory[name] = member.Mode.IsDir()

		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			isDirectory[dir] = true
		}
	}

	dirs, _ := d.misownedIn(files, isDirectory, ".")

	return dirs
}

// misownedIn returns the unpacked directories at or below dir that do not have the declared owner
// yet. isOwn reports whether dir is a subdirectory of the destination that contains only files from
// the archive.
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
	case !isOwn && ofThirdUser: // Keel's ownership rule would reject a subdirectory of another owner here
		return nil, false
	case isOwn && d.owner != owner{uid: info.UID, gid: info.GID}:
		dirs = append(dirs, path.Join(d.path, dir))
	}

	return dirs, isOwn
}
