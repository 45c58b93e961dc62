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

// uidForNewUser returns the UID that a new user must get, or 0 if useradd may choose.
//
// When a user is removed, the home directory remains. useradd could give the same UID to the next account, which would
// then own those files. uidForNewUser avoids such a UID, unless the abandoned directory is the new user's own home. In
// that case the user gets the old UID, and so gets the files back.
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

	// Check the GID too. The user's own group gets the same number as the user if that is free, and otherwise the next
	// GID.
	ofHomes := idsOfHomes(files)
	if inherits := ofHomes[nextUID] || (gids[nextUID] && ofHomes[nextGID]); !inherits {
		return 0
	}

	for ofHomes[nextUID] || gids[nextUID] {
		nextUID++
	}

	return nextUID
}

// gidForNewGroup returns the GID that a new group must get, or 0 if groupadd may choose. It avoids the IDs of the
// directories in /home, so that the group does not gain access to the home of a removed user.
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

// idsOf returns the IDs that are in use in a list of users or groups, and the ID that useradd or groupadd would choose
// next. It ignores IDs above 60000, the default UID_MAX.
func idsOf(list accounts.List) (inUse map[int]bool, next int) {
	inUse = map[int]bool{}
	next = firstUser

	for entry := range list.Entries() {
		if len(entry) <= uidField { // /etc/group has the GID in the same column
			continue
		}

		if id, err := accounts.Number(entry[uidField]); err == nil && id <= lastUser {
			inUse[id] = true
			next = max(next, id+1)
		}
	}

	return inUse, next
}

// idsOfHomes returns the UIDs and GIDs of the directories in /home, in one set.
func idsOfHomes(files *host.View) map[int]bool {
	ids := map[int]bool{}
	homes, _ := files.List("/home") // without /home, there is nothing to protect

	for _, name := range homes {
		if info, err := files.Lstat(path.Join("/home", name)); err == nil && info.IsDir() {
			ids[info.UID] = true
			ids[info.GID] = true
		}
	}

	return ids
}

// ownerOfHome returns the UID that owns a home directory. It returns 0 if there is no such directory, or if it belongs
// to a system account rather than a regular user.
func ownerOfHome(files *host.View, home string) int {
	info, err := files.Lstat(home)
	if err != nil || !info.IsDir() || !tools.IsPerson(info.UID) {
		return 0
	}

	return info.UID
}
