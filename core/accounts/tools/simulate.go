package tools

import (
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// Simulate predicts what a command such as useradd would change, and writes that to an in-memory draft of the host's
// files. That includes the IDs that the tool would choose, the group that is named after a new user, and a new home
// directory. It does nothing for commands other than useradd, usermod, userdel, groupadd and groupdel.
func Simulate(draft *host.Draft, argv []string) error {
	change, err := Predict(draft, argv)
	if change == nil || err != nil {
		return err
	}

	users, err := readTable(draft, passwdFile)
	if err != nil {
		return err
	}

	groups, err := readTable(draft, groupFile)
	if err != nil {
		return err
	}

	if isNew := !State(change.Before).Exists() && State(change.After).Exists(); isNew {
		chooseIDs(change, users, groups, slices.Contains(argv, "-r"))
		stageHome(draft, argv, change)
	}

	if err := AccountOf(change).Stage(draft, change.After); err != nil {
		return err
	}

	if argv[0] == "userdel" && isAloneInOwnGroup(change, users, groups) {
		return Account{Kind: Group, Name: change.Name}.Stage(draft, nil)
	}

	return nil
}

// The columns with the number of a user or a group, and with the primary group of a user.
const (
	idColumn      = 2
	primaryColumn = 3
)

// chooseIDs fills in each ID of a new account that is not known yet. It uses the number that useradd or groupadd would
// choose.
func chooseIDs(change *host.AccountState, users, groups table, isSystem bool) {
	after := State(change.After)

	if after[uidKey] == unknownID {
		after[uidKey] = users.freeID(isSystem)
	}

	switch {
	case after[gidKey] != unknownID:
		after.set(ownGroupKey, change.Before[ownGroupKey])
		return
	case change.Kind == User && !groups.hasID(after[uidKey]):
		after[gidKey] = after[uidKey]
	default:
		after[gidKey] = groups.freeID(isSystem)
	}

	after[ownGroupKey] = after[gidKey]
}

func (t table) hasID(id string) bool {
	return slices.ContainsFunc(t, func(row []string) bool { return row[idColumn] == id })
}

// freeID returns the number that useradd(8) and groupadd(8) choose with the default ranges.
func (t table) freeID(isSystem bool) string {
	if isSystem {
		id := firstPerson - 1
		for t.hasID(strconv.Itoa(id)) {
			id--
		}

		return strconv.Itoa(id)
	}

	next := firstPerson

	for _, row := range t {
		if id, err := strconv.Atoi(row[idColumn]); err == nil && IsPerson(id) {
			next = max(next, id+1)
		}
	}

	return strconv.Itoa(next)
}

// isAloneInOwnGroup reports whether the user's primary group is named after the user, and has no other users. userdel
// then removes that group too.
func isAloneInOwnGroup(user *host.AccountState, users, groups table) bool {
	group := groups.row(user.Name)
	if group == nil || group[idColumn] != user.Before[gidKey] {
		return false
	}

	sharesIt := func(other []string) bool { return other[0] != user.Name && other[primaryColumn] == group[idColumn] }
	members := group[len(group)-1]

	return (members == "" || members == user.Name) && !slices.ContainsFunc(users, sharesIt)
}

func stageHome(draft *host.Draft, argv []string, user *host.AccountState) {
	paths := newHome(draft.View(), argv, user)
	if paths == nil {
		return
	}

	uid, _ := strconv.Atoi(user.After[uidKey])
	gid, _ := strconv.Atoi(user.After[gidKey]) // the value is a name, not a number, if the group is missing

	draft.Stage(paths[0], host.Fingerprint{Mode: fs.ModeDir | 0o755, UID: uid, GID: gid}, nil)

	for _, copied := range paths[1:] {
		template := "/etc/skel" + strings.TrimPrefix(copied, paths[0])

		if info, content, _ := draft.View().Load(template, false, maxFile); content != nil {
			draft.Stage(copied, host.Fingerprint{Mode: info.Mode(), UID: uid, GID: gid}, content)
		} else {
			draft.StageUnknown(copied)
		}
	}
}
