package download

import (
	"fmt"
	"io/fs"
	"os"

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
