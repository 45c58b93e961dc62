// Package tools predicts, records and reverts what useradd, usermod, userdel, groupadd and groupdel do to one account.
// It reads the account files, but only the tools of the shadow suite change them, or pw(8) on FreeBSD.
//
// An [Account] names a user or a group, a [State] holds its fields, and a [Reversal] is the plan to restore an earlier
// State. The user handler and the packages in core/change call this package.
package tools

import (
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/host"
)

// The kinds of Account.
const (
	User  = "user"
	Group = "group"
)

const (
	passwdFile = "/etc/passwd"
	shadowFile = "/etc/shadow"
	groupFile  = "/etc/group"

	// maxFile limits the size of each account file, in bytes.
	maxFile = 16 << 20

	// firstPerson and lastPerson are the default UID_MIN and UID_MAX of login.defs(5).
	firstPerson = 1000
	lastPerson  = 60000
)

// IsPerson reports whether a UID is in the range from which useradd chooses for people.
func IsPerson(uid int) bool { return uid >= firstPerson && uid <= lastPerson }

// IsAccountFile reports whether path is passwd, shadow, group or master.passwd, from which a State is read.
func IsAccountFile(path string) bool {
	return path == passwdFile || path == shadowFile || path == groupFile || path == accounts.MasterPasswd
}

// An Account is a user or a group.
type Account struct {
	Kind string
	Name string
}

// AccountOf returns the user or group that change affects.
func AccountOf(change *host.AccountState) Account {
	return Account{Kind: change.Kind, Name: change.Name}
}

func (a Account) String() string { return a.Kind + " " + a.Name }

// A State describes one user or group as a map from field name to value, such as "shell" to
// "/bin/sh". It holds the account's non-empty fields from passwd(5), shadow(5) or group(5), and one
// key for each group membership.
type State map[string]string

// Names of account fields, used as keys in a State.
const (
	uidKey      = "uid"
	gidKey      = "gid"
	homeKey     = "home"
	passwordKey = "password"
	changedKey  = "password date"

	// Fields of master.passwd(5). The times are in Unix seconds.
	classKey    = "login class"
	deadlineKey = "password deadline"
	endKey      = "expiry time"

	// memberPrefix begins the key of a membership. The rest of the key is a group name in the State of a user, and a
	// user name in the State of a group.
	memberPrefix = "member "
	// ownGroupKey holds the GID of the group that is named after a user, which useradd and userdel also change. It is
	// set even if the user does not exist.
	ownGroupKey = "own group"
)

// columns returns the names of the colon-separated columns of an account file such as /etc/passwd,
// starting with the second column. A column that Keel ignores has the name "".
func columns(file string) []string {
	switch file {
	case passwdFile:
		return []string{"", uidKey, gidKey, "comment", homeKey, "shell"}
	case shadowFile:
		return []string{passwordKey, changedKey, "minimum age", "maximum age", "warning", "inactivity", "expiry", ""}
	case accounts.MasterPasswd:
		return []string{passwordKey, "", "", classKey, deadlineKey, endKey, "", "", ""}
	default:
		return []string{"", gidKey, ""}
	}
}

// shadowKeys returns the keys of the fields in shadow and master.passwd.
func shadowKeys() []string { return slices.Concat(columns(shadowFile), columns(accounts.MasterPasswd)) }

// Exists reports whether the account exists.
func (s State) Exists() bool { return s[gidKey] != "" }

// UID returns the UID of a user, or "" for a group or a missing user.
func (s State) UID() string { return s[uidKey] }

// IsLocked reports whether a user cannot log in with a password.
func (s State) IsLocked() bool { return accounts.WithoutLock(s[passwordKey]) != s[passwordKey] }

// HasPassword reports whether a user has a password, even a locked one.
func (s State) HasPassword() bool { return accounts.WithoutLock(s[passwordKey]) != "" }

func (s State) set(key, value string) {
	if value == "" {
		delete(s, key)
	} else {
		s[key] = value
	}
}

// members returns the groups of a user, or the users of a group, sorted.
func (s State) members() (names []string) {
	for _, key := range slices.Sorted(maps.Keys(s)) {
		if name, ok := strings.CutPrefix(key, memberPrefix); ok {
			names = append(names, name)
		}
	}

	return names
}

func (s State) addMembers(names ...string) {
	for _, name := range names {
		if name != "" {
			s[memberPrefix+name] = "yes"
		}
	}
}

// differences returns the keys whose values differ, sorted.
func (s State) differences(other State) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(s)), maps.Keys(other))
	slices.Sort(keys)

	return slices.DeleteFunc(slices.Compact(keys), func(key string) bool { return s[key] == other[key] })
}

// A table is a parsed account file, with the fields of each line.
type table [][]string

func readTable(files accounts.Files, file string) (t table, err error) {
	text, err := files.Read(file, maxFile)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimRight(line, "\n"), ":")
		missing := max(len(columns(file))+1-len(fields), 0)
		t = append(t, append(fields, make([]string, missing)...))
	}

	return t, nil
}

// row returns the fields of the first line for an account name, or nil.
func (t table) row(name string) []string {
	for _, row := range t {
		if row[0] == name {
			return row
		}
	}

	return nil
}

// files returns the files in which the account has a line.
func (a Account) files(machine accounts.Files) []string {
	switch {
	case a.Kind == Group:
		return []string{groupFile}
	case accounts.UsesPW(machine):
		return []string{passwdFile, accounts.MasterPasswd}
	default:
		return []string{passwdFile, shadowFile}
	}
}

// Read returns the current State of the account. It fails if an account file is unreadable.
func (a Account) Read(files accounts.Files) (State, error) {
	s := State{}

	for _, file := range a.files(files) {
		t, err := readTable(files, file)
		if err != nil {
			return nil, err
		}

		row := t.row(a.Name)
		if row == nil {
			break
		}

		if isUnshadowed := file == passwdFile && row[1] != "x"; isUnshadowed {
			s.set(passwordKey, row[1])
		}

		for i, key := range columns(file) {
			if key != "" {
				s.set(key, row[i+1])
			}
		}
	}

	groups, err := readTable(files, groupFile)
	for _, group := range groups {
		a.noteGroup(s, group)
	}

	return s, err
}

// noteGroup reads one line of /etc/group, and adds to s the memberships that involve the account.
// If the group is a user's personal group, it also adds the GID.
func (a Account) noteGroup(s State, group []string) {
	members := accounts.Members(group)

	if a.Kind == Group {
		if group[0] == a.Name {
			s.addMembers(members...)
		}

		return
	}

	if group[0] == a.Name {
		s.set(ownGroupKey, group[2])
	}

	if s.Exists() && slices.Contains(members, a.Name) && !accounts.IsComment(group[0]) {
		s.addMembers(group[0])
	}
}

// Stage writes a state of the account to an in-memory draft of the account files. It does not change the host.
func (a Account) Stage(draft *host.Draft, s State) error {
	for _, file := range a.files(draft) {
		err := stageTable(draft, file, func(t table) table {
			t = slices.DeleteFunc(t, func(row []string) bool { return row[0] == a.Name })
			if !s.Exists() {
				return t
			}

			return append(t, a.row(file, s))
		})
		if err != nil && !errors.Is(err, fs.ErrPermission) { // only root can read the file with the hashes
			return err
		}
	}

	if a.Kind == Group {
		return nil
	}

	return stageTable(draft, groupFile, func(groups table) table { return a.withMemberships(groups, s) })
}

func (a Account) row(file string, s State) []string {
	row := []string{a.Name}
	for _, key := range columns(file) {
		row = append(row, s[key])
	}

	switch file {
	case groupFile:
		row[3] = strings.Join(s.members(), ",")
	case passwdFile:
		row[1] = "x"
	}

	return row
}

// withMemberships edits the group table so that the user is a member of exactly the groups in s. It also adds the
// user's own group if that is missing.
func (a Account) withMemberships(groups table, s State) table {
	for _, group := range groups {
		members := slices.DeleteFunc(accounts.Members(group), func(name string) bool { return name == a.Name })
		if s[memberPrefix+group[0]] != "" {
			members = append(members, a.Name)
		}

		group[3] = strings.Join(members, ",")
	}

	if s[ownGroupKey] != "" && groups.row(a.Name) == nil {
		groups = append(groups, []string{a.Name, "", s[ownGroupKey], ""})
	}

	return groups
}

func stageTable(draft *host.Draft, file string, edit func(table) table) error {
	t, err := readTable(draft, file)
	if err != nil {
		return err
	}

	text := []byte{}
	for _, row := range edit(t) {
		text = append(text, strings.Join(row, ":")+"\n"...)
	}

	info, _ := draft.Stat(file) // zero if it is missing
	draft.Stage(file, host.Fingerprint{Mode: info.Mode(), UID: info.UID, GID: info.GID}, text)

	return nil
}

// Describe lists the differences between two states as lines for people to read. It never shows a password hash.
func Describe(before, after State) (lines []string) {
	bothExist := before.Exists() && after.Exists()

	for _, key := range before.differences(after) {
		name, isMembership := strings.CutPrefix(key, memberPrefix)
		isDetail := !bothExist && slices.Contains(shadowKeys(), key)

		switch {
		case isDetail, key == ownGroupKey, key == changedKey:
		case isMembership && after[key] == "":
			lines = append(lines, "membership: -"+name)
		case isMembership:
			lines = append(lines, "membership: +"+name)
		case key == passwordKey:
			lines = append(lines, "password: "+passwordStatus(before[key])+" -> "+passwordStatus(after[key]))
		case bothExist:
			lines = append(lines, key+": "+before[key]+" -> "+after[key])
		default:
			lines = append(lines, key+": "+before[key]+after[key])
		}
	}

	return lines
}

func passwordStatus(hash string) string {
	switch {
	case hash == "":
		return "empty"
	case hash[0] == '!', hash[0] == '*' && len(hash) > 1:
		return "locked"
	case hash[0] == '*':
		return "none"
	default:
		return "set"
	}
}
