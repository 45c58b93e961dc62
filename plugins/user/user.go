// Package user implements the handlers for accounts. [Handler] manages a user, with the user's group memberships and
// SSH keys, and [Group] manages a group. Both change accounts through the machine's own tools, such as useradd.
//
// Package plugins/all registers the handlers, and package nodeconfig calls them for the resources of a NodeConfig.
package user

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Handler manages one user. It runs the managed root's own useradd, usermod and userdel, or pw on FreeBSD.
type Handler struct{ handler.AlwaysReversible }

// Name returns "user".
func (Handler) Name() string { return "user" }

// Params lists the parameters.
func (Handler) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "name",
			Kind:     "string",
			Required: true,
			Help:     `The login name.`,
		},
		{
			Name: "uid",
			Kind: "int",
			Help: `The UID. If omitted, a new user gets the next free one.`,
		},
		{
			Name: "group",
			Kind: "string",
			Help: `The primary group, by name or number. If omitted, a new user gets a group of the same name.`,
		},
		{
			Name: "groups",
			Kind: "list",
			Help: `Comma-separated supplementary groups, as in "sudo,adm". The user is removed from all other groups, and "" means none. If omitted, they are not managed.`,
		},
		{
			Name:    "append",
			Kind:    "bool",
			Default: "false",
			Help:    `Whether to keep the user in supplementary groups that the parameter groups does not list.`,
		},
		{
			Name:    "system",
			Kind:    "bool",
			Default: "false",
			Help:    `Whether a new user is a system account: it gets a low UID, and a home only if home or authorizedKeys is set.`,
		},
		{
			Name: "passwordLocked",
			Kind: "bool",
			Help: `Whether logging in with a password is disabled. If omitted, it is not managed.`,
		},
		{
			Name: "shell",
			Kind: "path",
			Help: `The login shell. If omitted, a new user gets the default of useradd.`,
		},
		{
			Name: "home",
			Kind: "path",
			Help: `The home directory, which is created with a new user. If omitted, it is the default of useradd.`,
		},
		{
			Name: "authorizedKeys",
			Kind: "text",
			Help: `The SSH keys that can log in as the user, one per line, as in authorized_keys. All other keys are removed, and "" means none. If omitted, they are not managed.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the user exists. With absent, the home directory is not deleted.`,
		},
	}
}

// Validate reports every missing or invalid parameter.
func (Handler) Validate(params map[string]string) error {
	_, err := read(&handler.Values{Params: params, Raw: true})
	return err
}

// desired is the declared state of a user. A field that is empty or nil is not declared.
type desired struct {
	name   string
	group  string
	shell  string
	home   string
	uid    *int
	groups *[]string // sorted
	keys   *[]accounts.Key
	locked *bool
	absent bool
	append bool
	system bool
}

var userName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.-]{0,31}$`)

func read(v *handler.Values) (desired, error) {
	want := desired{absent: v.Absent(), append: v.Flag("append"), system: v.Flag("system")}

	text := func(key string, valid func(string) bool, hint string) string {
		value, ok := v.Get(key)
		if ok && !valid(value) {
			v.Fail(key, "%s is not valid: %s", v.Show(value), hint)
		}

		return value
	}

	isGroup := func(s string) bool { return userName.MatchString(s) || accounts.IsNumber(s) }

	isPath := func(s string) bool {
		return path.IsAbs(s) && path.Clean(s) == s && !strings.ContainsAny(s, ":,\n\x00")
	}

	if _, ok := v.Required("name", "deploy"); ok {
		want.name = text("name", userName.MatchString, "begin with a letter, and use at most 32 letters, digits and _.-")
	}

	if value, ok := v.Get("uid"); ok {
		uid, err := accounts.Number(value)
		want.uid = &uid

		if err != nil {
			v.Fail("uid", "%s is not a UID: write digits, as in \"1200\"", v.Show(value))
		}
	}

	want.group = text("group", isGroup, "name one group")
	want.shell = text("shell", isPath, `write an absolute path, as in "/bin/bash"`)
	want.home = text("home", isPath, `write an absolute path, as in "/home/deploy"`)

	want.groups = readGroups(v)
	if _, ok := v.Params["groups"]; want.append && !ok {
		v.Fail("append", "requires groups")
	}

	if _, ok := v.Get("passwordLocked"); ok {
		want.locked = new(v.Flag("passwordLocked"))
	}

	if value, ok := v.Get("authorizedKeys"); ok {
		keys, err := parseKeys(value)
		want.keys = &keys

		if err != nil {
			v.Fail("authorizedKeys", "%w", err)
		}
	}

	if want.absent {
		checkAbsentUser(v, want.name)
	}

	return want, v.Err()
}

// readGroups returns the supplementary groups, sorted, or nil if they are not declared.
func readGroups(v *handler.Values) *[]string {
	value, ok := v.Get("groups")
	if !ok {
		return nil
	}

	groups := strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(", \t\n", r) })
	slices.Sort(groups)
	groups = slices.Compact(groups)

	if slices.ContainsFunc(groups, func(g string) bool { return !userName.MatchString(g) }) {
		v.Fail("groups", `%s is not valid: write names of groups, as in "sudo,adm"`, v.Show(value))
	}

	return &groups
}

// checkAbsentUser rejects the parameters that cannot be combined with ensure: absent, and the removal of root.
func checkAbsentUser(v *handler.Values, name string) {
	for _, key := range []string{"uid", "group", "groups", "shell", "home", "authorizedKeys", "passwordLocked"} {
		if _, ok := v.Params[key]; ok {
			v.Fail(key, "not allowed for an absent user: remove %s, or write ensure: present", key)
		}
	}

	if name == "root" {
		v.Fail("name", "root cannot be removed: name another user")
	}
}

// Observe returns the field "user", and one field for each declared property.
func (Handler) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	want, err := read(req.Values())
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	o, err := want.observe(ctx, req)
	if err != nil {
		return nil, nil, err
	}

	return o.declared, o.observed, nil
}

// unit is the name of the transient systemd unit in which commands such as useradd run, so that
// they finish even if Keel exits.
const unit = "keel-users"

// transaction runs an account command, and lets it finish even if ctx is cancelled. Stopping halfway could leave a user
// without a home, for example. On a host with systemd, the command also continues if Keel exits.
func transaction(ctx context.Context, c handler.Call, argv ...string) error {
	_, err := c.Run.Run(ctx, command.Cmd{Argv: argv, Finish: true, Unit: unit})
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf(
			"%w: install the package that has this command, which is passwd on Debian, shadow-utils on Fedora and shadow on Alpine",
			err)
	}

	return err
}

// Keel puts one of these texts in the comment field of /etc/passwd while it creates a user. useradd writes /etc/passwd
// first, then the other account files, and creates the home last. If useradd is killed, the comment tells the next run
// that the user is incomplete and must be created again.
const (
	unfinished = "Keel is creating this user"
	homeless   = unfinished + " and its home"
)

// noHome is the exit code of useradd if it has added the user, but cannot create the home.
const noHome = 12

// Ensure creates, changes or removes the user, and writes the SSH keys.
func (Handler) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	want, err := read(c.Values())
	if err != nil {
		return false, err
	}
	if err := ctx.Err(); err != nil {
		return false, err
	}

	before, err := want.observe(ctx, c.Request)
	if err != nil {
		return false, err
	}

	report := drift.Compare(before.declared, before.observed)
	if err := report.Refusal(); err != nil || report.InSync() {
		return false, err
	}

	now := before
	if before.partial != nil {
		changed, err = want.removePartial(ctx, c, before.partial)
		if err != nil {
			return changed, err
		}

		now, err = want.observe(ctx, c.Request)
		if err != nil {
			return true, err
		}
		now.partial = before.partial
	}

	if argv := want.command(now, report); argv != nil {
		failed := want.run(ctx, c, argv, before.entry == nil)

		now, err = want.observe(ctx, c.Request)
		if err != nil {
			return failed == nil, cmp.Or(failed, err)
		}

		changed = !now.sameAccount(before)
		if failed != nil || want.absent {
			return changed, failed
		}

		if err := drift.Compare(now.declared, now.observed).Refusal(); err != nil {
			return changed, err
		}
	}

	if want.keys == nil {
		return changed, nil
	}
	if now.keys.command {
		c.Note(commandWarning)
	}

	wrote, err := now.keys.write(ctx, c.Tree)
	return changed || wrote, err
}

// Preview implements handler.Previewer. It returns the commands that would change the account, and the changes to the
// key files as effects.
func (Handler) Preview(ctx context.Context, req handler.Request) (p handler.Preview, err error) {
	want, err := read(req.Values())
	if err != nil {
		return p, err
	}

	is, err := want.observe(ctx, req)
	if err != nil {
		return p, err
	}

	p.Effects = want.keyEffects(req.Files)

	if is.partial != nil {
		p.Commands = append(p.Commands, []string{"userdel", "--", want.name})
	}

	argv := want.command(is, drift.Compare(is.declared, is.observed))
	if argv == nil {
		return p, nil
	}

	p.Commands = append(p.Commands, argv)
	if argv[0] == "useradd" {
		p.Commands = append(p.Commands, want.markFinished())
	}

	return p, nil
}

// markFinished returns the command that clears the comment field of a new user in /etc/passwd. Keel creates a user with
// a temporary comment, so a comment that is still there reveals an interrupted creation.
func (d desired) markFinished() []string { return []string{"usermod", "-c", "", "--", d.name} }

// removePartial removes a user whose creation was interrupted. If useradd was asked to create the home directory and
// that directory is still empty, it is removed too.
func (d desired) removePartial(ctx context.Context, c handler.Call, entry []string) (removedHome bool, err error) {
	if entry[noteField] == homeless && homeIncomplete(c.Files, entry) {
		removedHome, err = c.Tree.Remove(entry[homeField])
		if err != nil {
			return removedHome, err
		}
	}

	return removedHome, transaction(ctx, c, "userdel", "--", d.name)
}

// run runs a useradd, usermod or userdel command. After useradd, it clears the temporary comment that identifies a
// half-created user. If the home directory could not be created, it removes the new user again.
func (d desired) run(ctx context.Context, c handler.Call, argv []string, isNew bool) error {
	failed := transaction(ctx, c, argv...)
	if failed == nil && argv[0] == "useradd" {
		// This needs no unit, which takes longer than the command: it renames one file, and the mark covers a kill.
		_, failed = c.Run.Run(ctx, command.Cmd{Argv: d.markFinished(), Finish: true})
	}

	exit, exited := errors.AsType[*command.ExitError](failed)
	if isNew && exited && exit.Code == noHome {
		if err := transaction(context.WithoutCancel(ctx), c, "userdel", "--", d.name); err != nil {
			return fmt.Errorf("%w; removing the incomplete user also failed: %w", failed, err)
		}
	}

	return failed
}

// sameAccount reports whether two observations found the same entry, groups and lock.
func (o *observation) sameAccount(other *observation) bool {
	sameEntry := slices.Equal(slices.Concat(o.entry, o.partial), slices.Concat(other.entry, other.partial))
	return sameEntry && slices.Equal(o.member, other.member) && o.locked == other.locked
}

// command returns the useradd, usermod or userdel command that brings the user to the declared state, or nil if no
// command is needed.
func (d desired) command(is *observation, report drift.Report) []string {
	if d.absent {
		return []string{"userdel", "--", d.name}
	}

	options := d.options(is, report)
	if is.entry == nil {
		return slices.Concat(d.useradd(is), options, []string{"--", d.name})
	}

	options = append(d.lockOption(is), options...)
	if len(options) == 0 {
		return nil
	}

	return slices.Concat([]string{"usermod"}, options, []string{"--", d.name})
}

// useradd returns the first arguments of the command that creates the user. The new user cannot log in with a password.
func (d desired) useradd(is *observation) []string {
	var argv []string
	switch {
	case d.home == "/nonexistent": // by convention the home of a user that has none
		argv = []string{"useradd", "-M", "-c", unfinished}
	case d.system && d.home == "" && d.keys == nil:
		argv = []string{"useradd", "-M", "-c", unfinished}
	case is.found && is.exposed: // with -m, useradd would create the home if another user removed it just now
		argv = []string{"useradd", "-M", "-c", unfinished}
	case is.found:
		argv = []string{"useradd", "-m", "-c", unfinished}
	default:
		argv = []string{"useradd", "-m", "-c", homeless}
	}

	if d.system {
		argv = append(argv, "-r")
	}
	if is.keyOnly {
		argv = append(argv, "-p", "*")
	}

	return argv
}

// lockOption returns the option of usermod that locks or unlocks the password, if one is needed.
func (d desired) lockOption(is *observation) []string {
	switch {
	case d.locked == nil || *d.locked == is.locked:
		return nil
	case *d.locked:
		return []string{"-L"}
	default:
		return []string{"-U"}
	}
}

// options returns the options that useradd and usermod share, for the fields that have drifted.
func (d desired) options(is *observation, report drift.Report) (options []string) {
	drifted := func(field string) bool {
		finding, _ := report.At(drift.Path{field})
		return finding.Verdict == drift.Drift
	}

	if is.joins {
		options = append(options, "-g", d.name)
	}

	switch {
	case is.partial != nil && d.uid == nil:
		options = append(options, "-u", is.partial[uidField]) // reuse the UID, which owns the files in the home
	case is.newUID != nil && is.newUID() != 0:
		options = append(options, "-u", fmt.Sprint(is.newUID()))
	}

	if drifted("uid") {
		options = append(options, "-u", fmt.Sprint(*d.uid))
	}
	if drifted("group") {
		options = append(options, "-g", d.group)
	}

	if drifted("groups") {
		if d.append && is.entry != nil {
			options = append(options, "-a")
		}
		options = append(options, "-G", strings.Join(*d.groups, ","))
	}

	if drifted("shell") {
		options = append(options, "-s", d.shell)
	}
	if drifted("home") {
		options = append(options, "-d", d.home)
	}

	return options
}
