package user

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// observation is the observed state of a user.
type observation struct {
	declared drift.State
	observed drift.State
	entry    []string // of /etc/passwd; nil: there is no such user
	partial  []string // instead of entry, for a user that must be created again
	found    bool     // the declared home exists
	joins    bool     // a group with the user's name already exists
	member   []string // of these groups, sorted
	locked   bool     // the password, if passwordLocked is declared
	keys     keyFile
}

func (o *observation) field(name string, declared, observed any, note string) {
	path := drift.Path{name}
	o.declared = append(o.declared, drift.Field{Path: path, Value: declared})
	o.observed = append(o.observed, drift.Field{Path: path, Value: observed, Note: note})
}

// Fields of /etc/passwd.
const (
	uidField   = 2
	gidField   = 3
	noteField  = 4
	homeField  = 5
	shellField = 6
)

// observe reads the user. An unreadable list of users or groups is an error.
func (w desired) observe(ctx context.Context, l handler.Request) (*observation, error) {
	if err := l.CheckIdle(ctx, unit); err != nil {
		return nil, err
	}

	users, err := accounts.Users().Load(l.Files)
	if err != nil {
		return nil, err
	}

	groups, err := accounts.Groups().Load(l.Files)
	if err != nil {
		return nil, err
	}

	o := &observation{member: groupsOf(w.name, groups)}
	for entry := range users.Entries() {
		if entry[0] == w.name && o.entry == nil {
			o.entry = entry
		}
	}

	if o.entry != nil && len(o.entry) <= shellField {
		return nil, fmt.Errorf("read /etc/passwd: the line of user %s has %d fields instead of 7: correct it",
			w.name, len(o.entry))
	}

	var name any
	if o.entry != nil {
		name = w.name
	}

	if o.entry != nil && strings.HasPrefix(o.entry[noteField], unfinished) && !w.absent {
		name = w.name + ", not finished"
		o.partial = o.entry
		o.entry = nil
	}

	if w.absent {
		o.field("user", nil, name, "")
		return o, nil
	}

	o.field("user", w.name, name, o.checkSameNameGroup(w, groups))
	o.uid(w, users)
	o.group(w, groups)
	o.paths(w, l.Files)

	if w.locked != nil {
		o.passwordLock(w, l.Files)
	}
	if w.keys != nil {
		o.authorizedKeys(w, l)
	}

	return o, nil
}

// groupsOf returns the supplementary groups of a user, sorted.
func groupsOf(user string, groups accounts.List) (names []string) {
	for group := range groups.Entries() {
		if slices.Contains(accounts.Members(group), user) {
			names = append(names, group[0])
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// firstGroup is the lowest number of a group that belongs to a person.
const firstGroup = 1000

// checkSameNameGroup looks for a group with the name of a new user, which useradd would refuse to
// create. It returns the reason why the user must not join it.
func (o *observation) checkSameNameGroup(w desired, groups accounts.List) (refusal string) {
	if o.entry != nil || o.partial != nil || w.group != "" {
		return ""
	}

	gid, err := groups.ID(w.name)
	o.joins = err == nil && gid >= firstGroup
	if err != nil || o.joins {
		return ""
	}

	return "the system has a group " + w.name + ": declare the primary group of the user"
}

// homeIncomplete reports whether a killed useradd has created the home of a user and nothing in it. It
// may lack its owner and mode.
func homeIncomplete(files *host.View, entry []string) bool {
	info, err := files.Lstat(entry[homeField])
	if err != nil || !info.IsDir() {
		return false
	}

	ownedByOther := info.UID != 0 && strconv.Itoa(info.UID) != entry[uidField]
	if ownedByOther {
		return false
	}

	names, err := files.List(entry[homeField])
	return err == nil && len(names) == 0
}

// uid adds the field for a declared number.
func (o *observation) uid(w desired, users accounts.List) {
	if w.uid == nil {
		return
	}

	var is any
	note := ""
	if o.entry != nil {
		is = o.entry[uidField]
		note = "the UID of an existing user is not changed, because files would keep the old one: declare the current UID, or remove the user first"
	} else if owner := users.Name(*w.uid); owner != strconv.Itoa(*w.uid) && owner != w.name {
		note = fmt.Sprintf("it belongs to user %s: choose another", owner)
	}

	o.field("uid", strconv.Itoa(*w.uid), is, note)
}

// group adds the fields for the primary group and the others.
func (o *observation) group(w desired, groups accounts.List) {
	if w.group != "" {
		o.field("group", w.group, o.primaryGroup(w, groups), missingGroup(groups, w.group))
	}

	if w.groups == nil {
		return
	}

	var observed any
	if o.entry != nil {
		ignored := func(name string) bool { return w.append && !slices.Contains(*w.groups, name) }
		member := append([]string{}, o.member...) // never nil
		observed = slices.DeleteFunc(member, ignored)
	}

	o.field("groups", *w.groups, observed, missingGroup(groups, *w.groups...))
}

// primaryGroup returns the user's group, spelled as declared if it is the declared one.
// It returns nil if there is no such user.
func (o *observation) primaryGroup(w desired, groups accounts.List) any {
	if o.entry == nil {
		return nil
	}

	gid, err := accounts.Number(o.entry[gidField])
	if err != nil {
		return o.entry[gidField]
	}

	if declared, err := groups.ID(w.group); err == nil && declared == gid {
		return w.group
	}

	return groups.Name(gid)
}

// missingGroup describes the first of the names that cannot be looked up, or returns "".
func missingGroup(groups accounts.List, names ...string) string {
	for _, name := range names {
		if _, err := groups.ID(name); err != nil {
			return fmt.Sprintf("%s %v", name, err)
		}
	}

	return ""
}

// passwordLock adds the field for passwordLocked. It never shows the hash.
func (o *observation) passwordLock(w desired, files *host.View) {
	var is any
	hash := "!" // as useradd sets it

	if o.entry != nil {
		var err error
		hash, err = passwordHash(files, o.entry)
		o.locked = strings.HasPrefix(hash, "!") || strings.HasPrefix(hash, "*")

		is = o.locked
		if err != nil {
			is = drift.UnknownFrom(err)
		}
	}

	note := ""
	if !*w.locked && strings.Trim(hash, "!*") == "" {
		note = "the user has no password to unlock: set one with passwd, or omit passwordLocked"
	}

	o.field("passwordLocked", *w.locked, is, note)
}

func passwordHash(files *host.View, entry []string) (string, error) {
	if entry[1] != "x" {
		return entry[1], nil
	}

	shadow, err := files.Read("/etc/shadow", 16<<20)
	if err != nil {
		return "", err
	}

	for line := range strings.Lines(string(shadow)) {
		if f := strings.Split(line, ":"); len(f) > 2 && f[0] == entry[0] {
			return f[1], nil
		}
	}

	return "", fmt.Errorf("/etc/shadow has no entry for %s: run pwconv", entry[0])
}

// paths adds the fields for shell and home.
func (o *observation) paths(w desired, files *host.View) {
	field := func(i int) any {
		if o.entry == nil {
			return nil
		}
		return o.entry[i]
	}

	if w.shell != "" {
		note := ""
		if _, err := files.Stat(w.shell); err != nil {
			note = fmt.Sprintf("the user could not log in: %v: install the shell first", err)
		}

		o.field("shell", w.shell, field(shellField), note)
	}

	if w.home != "" {
		note := ""
		if o.entry != nil {
			note = "the home of an existing user is not moved: run usermod -m -d, or declare it as it is"
		} else {
			_, err := files.Lstat(w.home)
			o.found = !host.IsMissing(err)
		}

		o.field("home", w.home, field(homeField), note)
	}
}

// authorizedKeys adds the fields for the SSH keys, and for whether sshd accepts the
// file.
func (o *observation) authorizedKeys(w desired, l handler.Request) {
	want := show(*w.keys, l.Sensitive)
	if o.entry == nil {
		o.field("authorizedKeys", want, nil, "")
		return
	}

	o.keys = readKeys(l.Files, o.entry, *w.keys)
	switch {
	case o.keys.err != nil:
		o.field("authorizedKeys", want, drift.UnknownFrom(o.keys.err), "")
		return
	case o.keys.same:
		o.field("authorizedKeys", want, want, "")
	case l.Sensitive:
		o.field("authorizedKeys", want, "other keys", o.keys.refusal)
	default:
		o.field("authorizedKeys", want, o.keys.found, o.keys.refusal)
	}

	if o.keys.command {
		o.field("authorizedKeysCommand", drift.Skip{Reason: commandWarning}, nil, "")
	}

	o.field("strictModes", strict, o.keys.modes, o.keys.refusal)
}
