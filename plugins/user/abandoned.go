package user

import (
	"cmp"
	"path"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/host"
)

// The default UID_MIN and UID_MAX of login.defs(5).
const (
	firstUser = 1000
	lastUser  = 60000
)

// uidForNewUser returns the UID that a new user needs, or 0 if useradd may choose.
//
// The home of a removed user stays, and useradd would give its UID, and so its files, to the next
// account. Instead, only a user with that home gets them back.
func (d desired) uidForNewUser(files *host.View, users accounts.List) int {
	if d.uid != nil || d.system {
		return 0
	}

	inUse := map[int]bool{}
	next := firstUser

	for entry := range users.Entries() {
		if len(entry) <= uidField {
			continue
		}

		if uid, err := accounts.Number(entry[uidField]); err == nil && uid <= lastUser {
			inUse[uid] = true
			next = max(next, uid+1)
		}
	}

	owner := ownerOfHome(files, cmp.Or(d.home, "/home/"+d.name))
	if owner != 0 && !inUse[owner] {
		return owner
	}

	ownsAHome := map[int]bool{}
	homes, _ := files.List("/home") // without it, there is nothing to protect

	for _, name := range homes {
		ownsAHome[ownerOfHome(files, path.Join("/home", name))] = true
	}

	if !ownsAHome[next] {
		return 0
	}

	for ownsAHome[next] {
		next++
	}

	return next
}

// ownerOfHome returns the UID of the person who owns a directory, or 0.
func ownerOfHome(files *host.View, home string) int {
	info, err := files.Lstat(home)
	if err != nil || !info.IsDir() || info.UID < firstUser || info.UID > lastUser {
		return 0
	}

	return info.UID
}
