package user

import (
	"cmp"
	"path"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/tools"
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
func (d desired) uidForNewUser(files *host.View, users, groups accounts.List) int {
	if d.uid != nil || d.system {
		return 0
	}

	uids, nextUID := idsOf(users)
	gids, nextGID := idsOf(groups)

	owner := ownerOfHome(files, cmp.Or(d.home, "/home/"+d.name))
	if owner != 0 && !uids[owner] {
		return owner
	}

	// Its own group gets the same number if that is free, and otherwise the next GID.
	ofHomes := idsOfHomes(files)
	if inherits := ofHomes[nextUID] || (gids[nextUID] && ofHomes[nextGID]); !inherits {
		return 0
	}

	for ofHomes[nextUID] || gids[nextUID] {
		nextUID++
	}

	return nextUID
}

// gidForNewGroup returns the GID that keeps a new group out of such homes, or 0 if groupadd may choose.
func gidForNewGroup(files *host.View, groups accounts.List) int {
	_, next := idsOf(groups)

	ofHomes := idsOfHomes(files)
	if !ofHomes[next] {
		return 0
	}

	for ofHomes[next] {
		next++
	}

	return next
}

// idsOf returns the numbers in a list of users or groups, and the one that the tools would choose next.
func idsOf(list accounts.List) (inUse map[int]bool, next int) {
	inUse = map[int]bool{}
	next = firstUser

	for entry := range list.Entries() {
		if len(entry) <= uidField { // a group has its number in the same place
			continue
		}

		if id, err := accounts.Number(entry[uidField]); err == nil && id <= lastUser {
			inUse[id] = true
			next = max(next, id+1)
		}
	}

	return inUse, next
}

// idsOfHomes returns the owners and the groups of the directories in /home.
func idsOfHomes(files *host.View) map[int]bool {
	ids := map[int]bool{}
	homes, _ := files.List("/home") // without it, there is nothing to protect

	for _, name := range homes {
		if info, err := files.Lstat(path.Join("/home", name)); err == nil && info.IsDir() {
			ids[info.UID] = true
			ids[info.GID] = true
		}
	}

	return ids
}

// ownerOfHome returns the UID of the person who owns a directory, or 0.
func ownerOfHome(files *host.View, home string) int {
	info, err := files.Lstat(home)
	if err != nil || !info.IsDir() || !tools.IsPerson(info.UID) {
		return 0
	}

	return info.UID
}
