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
	"sync"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// An observation holds the declared and observed fields of a user, and the details that Ensure needs to choose its
// commands.
type observation struct {
	declared drift.State
	observed drift.State
	entry    []string   // the user's line in /etc/passwd; nil if there is no such user
	partial  []string   // set instead of entry if the user's creation was interrupted and must be repeated
	newUID   func() int // see uidForNewUser; nil if the user exists
	keyOnly  bool       // a new user must get the hash "*" instead of a locked password; see rejectsLocked
	found    bool       // the declared home exists
	exposed  bool       // another user could redirect the path of that home
	joins    bool       // a new user must join an existing group of the same name
	member   []string   // the user's supplementary groups, sorted
	locked   bool       // the password is locked; only set if passwordLocked is declared
	keys     keyFile
}

func (o *observation) field(name string, declared, observed any, note string) {
	path := drift.Path{name}
	o.declared = append(o.declared, drift.Field{Path: path, Value: declared})
	o.observed = append(o.observed, drift.Field{Path: path, Value: observed, Note: note})
}

// conflict records the declared and the actual value of the named field. If note is not empty, it
// explains what on the host prevents the declared value, such as another user who has the same UID.
func (o *observation) conflict(name string, declared, observed any, note string) {
	o.field(name, declared, observed, note)
	o.observed[len(o.observed)-1].Conflict = note != ""
}

// Indexes of the fields in a line of /etc/passwd.
const (
	uidField   = 2
	gidField   = 3
	noteField  = 4
	homeField  = 5
	shellField = 6
)

// observe compares the user on the machine with the declaration. It returns an error if the list of users or groups
// cannot be read.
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
		o.newUID = sync.OnceValue(func() int { return d.uidForNewUser(req.Files, users, groups) })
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

// rejectsLocked reports whether sshd refuses even key logins for a user whose password is locked. useradd locks the
// password of a new user.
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

// firstGroup is the lowest GID of a person's group. Lower GIDs belong to system groups.
const firstGroup = 1000

// checkSameNameGroup handles a new user whose name already exists as a group, which would make
// useradd fail. An ordinary group becomes the user's primary group (o.joins). For a system group,
// it returns the reason for refusing to create the user.
func (o *observation) checkSameNameGroup(want desired, groups accounts.List) (refusal string) {
	if o.entry != nil || o.partial != nil || want.group != "" {
		return ""
	}

	gid, err := groups.ID(want.name)
	o.joins = err == nil && gid >= firstGroup
	if err != nil || o.joins {
		return ""
	}

	return "the system has a group " + want.name + " already: set group to choose the user's primary group"
}

// homeIncomplete reports whether a user's home looks as a killed useradd would leave it: an empty directory that
// belongs to root or to the user. Such a directory may not have its final owner and mode yet.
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

// uid records the user's declared and actual UID for the drift report, if a UID is declared.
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

// group records the user's declared and actual primary and supplementary groups for the drift
// report. It skips whichever is not declared.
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

// primaryGroup returns the observed value of the field "group", or nil if the user does not exist. If the user has the
// declared group, the value is the parameter's own text, whether that is a name or a number.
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

// missingGroup returns a message about the first of the named groups that cannot be looked up, or "" if all exist.
func missingGroup(groups accounts.List, names ...string) string {
	for _, name := range names {
		if _, err := groups.ID(name); err != nil {
			return fmt.Sprintf("%s %v", name, err)
		}
	}

	return ""
}

// passwordLock records for the drift report whether the user's password should be locked, and
// whether it is. It never shows the hash.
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

// hashIn returns a user's password hash from a file such as /etc/shadow.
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

// paths records the user's declared and actual login shell and home directory for the drift report.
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
			note = "the home of an existing user is not moved: run usermod -m -d, or declare the current home"
		} else {
			_, err := files.Lstat(want.home)
			o.found = !host.IsMissing(err)
			note = o.checkNewHome(files, want.home)
		}

		o.conflict("home", want.home, field(homeField), note)
	}
}

// checkNewHome returns the reason why useradd must not create a home, or "" if it may. It refuses a path that another
// user could redirect, because useradd follows every symlink, and makes the new user the owner of whatever is at the
// path at that moment.
func (o *observation) checkNewHome(files *host.View, home string) string {
	err := files.CheckFixed(home)
	o.exposed = err != nil

	if !o.exposed || o.found {
		return ""
	}

	return err.Error() + ", or create the home first, with a directory resource"
}

// authorizedKeys adds the field "authorizedKeys" for the SSH keys, and the field "strictModes", which says whether sshd
// accepts the owners and modes of the file and its directories.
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

// obstacleToFirstKeys returns the reason why the keys of a user who does not exist yet would not work, or "". It checks
// sshd's configuration, and the owner and mode of an existing home, which useradd does not correct.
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
