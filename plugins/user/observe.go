package user

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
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
	newUID   int      // see uidForNewUser
	keyOnly  bool     // a new user must have no password instead of a locked one
	found    bool     // the declared home exists
	exposed  bool     // another user could redirect the path of that home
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

// conflict is field for a note about something that is in the way.
func (o *observation) conflict(name string, declared, observed any, note string) {
	o.field(name, declared, observed, note)
	o.observed[len(o.observed)-1].Conflict = note != ""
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
func (d desired) observe(ctx context.Context, req handler.Request) (*observation, error) {
	if err := req.CheckIdle(ctx, unit); err != nil {
		return nil, err
	}

	users, err := accounts.Users().Load(req.Files)
	if err != nil {
		return nil, err
	}

	groups, err := accounts.Groups().Load(req.Files)
	if err != nil {
		return nil, err
	}

	o := &observation{member: groupsOf(d.name, groups)}
	for entry := range users.Entries() {
		if entry[0] == d.name && o.entry == nil {
			o.entry = entry
		}
	}

	if o.entry != nil && len(o.entry) <= shellField {
		return nil, fmt.Errorf("read /etc/passwd: the line of user %s has %d fields instead of 7: correct it",
			d.name, len(o.entry))
	}

	var name any
	if o.entry != nil {
		name = d.name
	}

	if o.entry != nil && strings.HasPrefix(o.entry[noteField], unfinished) && !d.absent {
		name = d.name + ", not finished"
		o.partial = o.entry
		o.entry = nil
	}

	if d.absent {
		o.field("user", nil, name, "")
		return o, nil
	}

	if o.entry == nil {
		o.newUID = d.uidForNewUser(req.Files, users, groups)
		o.keyOnly = d.keys != nil && rejectsLocked(req.Files)
	}

	o.conflict("user", d.name, name, o.checkSameNameGroup(d, groups))
	o.uid(d, users)
	o.group(d, groups)
	o.paths(d, req.Files)

	if d.locked != nil {
		o.passwordLock(d, req.Files)
	}
	if d.keys != nil {
		o.authorizedKeys(d, req, users)
	}

	return o, nil
}

// rejectsLocked reports whether sshd would turn away even the keys of a user that useradd has locked.
func rejectsLocked(files *host.View) bool {
	sshd, err := accounts.LoadSSHDConfig(files)
	return err == nil && sshd.RejectsLocked()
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
func (o *observation) checkSameNameGroup(want desired, groups accounts.List) (refusal string) {
	if o.entry != nil || o.partial != nil || want.group != "" {
		return ""
	}

	gid, err := groups.ID(want.name)
	o.joins = err == nil && gid >= firstGroup
	if err != nil || o.joins {
		return ""
	}

	return "the system has a group " + want.name + ": declare the primary group of the user"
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
func (o *observation) uid(want desired, users accounts.List) {
	if want.uid == nil {
		return
	}

	var is any
	note := ""
	if o.entry != nil {
		is = o.entry[uidField]
		note = "the UID of an existing user is not changed, because files would keep the old one: declare the current UID, or remove the user first"
	} else if owner := users.Name(*want.uid); owner != strconv.Itoa(*want.uid) && owner != want.name {
		note = fmt.Sprintf("that UID belongs to user %s: choose another", owner)
	}

	o.conflict("uid", strconv.Itoa(*want.uid), is, note)
}

// group adds the fields for the primary group and the others.
func (o *observation) group(want desired, groups accounts.List) {
	if want.group != "" {
		o.field("group", want.group, o.primaryGroup(want, groups), missingGroup(groups, want.group))
	}

	if want.groups == nil {
		return
	}

	var observed any
	if o.entry != nil {
		ignored := func(name string) bool { return want.append && !slices.Contains(*want.groups, name) }
		member := append([]string{}, o.member...) // never nil
		observed = slices.DeleteFunc(member, ignored)
	}

	o.field("groups", *want.groups, observed, missingGroup(groups, *want.groups...))
}

// primaryGroup returns the user's group, spelled as declared if it is the declared one.
// It returns nil if there is no such user.
func (o *observation) primaryGroup(want desired, groups accounts.List) any {
	if o.entry == nil {
		return nil
	}

	gid, err := accounts.Number(o.entry[gidField])
	if err != nil {
		return o.entry[gidField]
	}

	if declared, err := groups.ID(want.group); err == nil && declared == gid {
		return want.group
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
func (o *observation) passwordLock(want desired, files *host.View) {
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
	if !*want.locked && accounts.WithoutLock(hash) == "" {
		note = "the user has no password to unlock: set one with passwd, or omit passwordLocked"
	}

	o.field("passwordLocked", *want.locked, is, note)
}

func passwordHash(files *host.View, entry []string) (string, error) {
	switch {
	case accounts.UsesPW(files):
		return hashIn(files, accounts.MasterPasswd, entry[0])
	case entry[1] == "x":
		return hashIn(files, "/etc/shadow", entry[0])
	default:
		return entry[1], nil
	}
}

// hashIn returns the second field of a user's line in a file.
func hashIn(files *host.View, file, user string) (string, error) {
	text, err := files.Read(file, 16<<20)
	if err != nil {
		return "", err
	}

	for line := range strings.Lines(string(text)) {
		if f := strings.Split(line, ":"); len(f) > 2 && f[0] == user {
			return f[1], nil
		}
	}

	repair := "pwconv"
	if file == accounts.MasterPasswd {
		repair = "pwd_mkdb -p " + accounts.MasterPasswd
	}

	return "", fmt.Errorf("%s has no entry for %s: run %s", file, user, repair)
}

// paths adds the fields for shell and home.
func (o *observation) paths(want desired, files *host.View) {
	field := func(i int) any {
		if o.entry == nil {
			return nil
		}
		return o.entry[i]
	}

	if want.shell != "" {
		note := ""
		if _, err := files.Stat(want.shell); err != nil {
			note = fmt.Sprintf("the user could not log in: %v: install the shell first", err)
		}

		o.field("shell", want.shell, field(shellField), note)
	}

	if want.home != "" {
		note := ""
		if o.entry != nil {
			note = "the home of an existing user is not moved: run usermod -m -d, or declare it as it is"
		} else {
			_, err := files.Lstat(want.home)
			o.found = !host.IsMissing(err)
			note = o.checkNewHome(files, want.home)
		}

		o.conflict("home", want.home, field(homeField), note)
	}
}

// checkNewHome returns why useradd must not create a home, or "". useradd follows every symlink, and gives the new
// user whatever has the home's name at that moment.
func (o *observation) checkNewHome(files *host.View, home string) string {
	err := files.CheckFixed(home)
	o.exposed = err != nil

	if !o.exposed || o.found {
		return ""
	}

	return err.Error() + ", or create the home first, with a directory resource"
}

// authorizedKeys adds the fields for the SSH keys, and for whether sshd accepts the
// file.
func (o *observation) authorizedKeys(w desired, req handler.Request, users accounts.List) {
	want := show(*w.keys, req.Sensitive)
	if o.entry == nil {
		o.field("authorizedKeys", want, nil, o.obstacleToFirstKeys(w, req.Files, users))
		return
	}

	o.keys = readKeys(req.Files, o.entry, *w.keys)
	switch {
	case o.keys.err != nil:
		o.field("authorizedKeys", want, drift.UnknownFrom(o.keys.err), "")
		return
	case o.keys.same:
		o.field("authorizedKeys", want, want, "")
	case req.Sensitive:
		o.field("authorizedKeys", want, "other keys", o.keys.refusal)
	default:
		o.field("authorizedKeys", want, o.keys.found, o.keys.refusal)
	}

	if o.keys.command {
		o.field("authorizedKeysCommand", drift.Skip{Reason: commandWarning}, nil, "")
	}

	if isReported := !o.keys.same && o.keys.refusal != ""; !isReported {
		o.field("strictModes", strict, o.keys.modes, o.keys.refusal)
	}
}

// obstacleToFirstKeys returns why the keys of a new user would not work, or "". useradd leaves an existing home as it is.
func (o *observation) obstacleToFirstKeys(w desired, files *host.View, users accounts.List) string {
	home := cmp.Or(w.home, "/home/"+w.name)
	info, homeErr := files.Stat(home)

	k := keyFile{uid: -1, gid: -1}

	switch {
	case w.uid != nil:
		k.uid = *w.uid
	case homeErr == nil && accounts.IsNumber(users.Name(info.UID)):
		k.uid = info.UID // see uidForNewUser
	}

	if _, err := checkSSHD(files, w.name, home, k.uid); err != nil && !errors.Is(err, fs.ErrPermission) {
		return err.Error()
	}

	_, fileErr := files.Lstat(keysOf(home))
	needsFile := len(*w.keys) > 0 || fileErr == nil

	if homeErr != nil || o.partial != nil || !needsFile || k.acceptable(info, true) {
		return ""
	}

	return fmt.Sprintf("sshd would ignore the keys, since %s exists with mode %04o and belongs to %s: move it away, or declare another home",
		home, info.Mode().Perm(), users.Name(info.UID))
}
