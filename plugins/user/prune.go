package user

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// entryKey is the key in a user's saved state that holds the user's line of /etc/passwd, from the
// UID onwards. It lets Keel detect that someone has edited the account since.
const entryKey = "entry"

func isMembership(params map[string]string) bool { return params["append"] == "true" }

// Capture implements handler.Restorer. It returns the state of a user, or of the user's membership in one group, so
// that pruning can restore that state. For SSH keys it returns nil, because they are restored like any other file.
func (Handler) Capture(ctx context.Context, req handler.Request) (handler.ObjectState, error) {
	if _, isKeys := req.Params["authorizedKeys"]; isKeys {
		return nil, nil
	}

	state := handler.ObjectState{"name": req.Params["name"]}

	found, err := desired{name: req.Params["name"]}.observe(ctx, req)
	if err != nil {
		return nil, err
	}

	exists := found.entry != nil

	if isMembership(req.Params) {
		state["append"] = "true"
		state["groups"] = req.Params["groups"]
		exists = slices.Contains(found.member, state["groups"])
	}

	if !exists {
		state["ensure"] = "absent"
	}
	if !exists || isMembership(state) {
		return state, nil
	}

	state[entryKey] = strings.Join(found.entry[uidField:], ":")

	for key := range req.Params {
		switch key {
		case "group":
			state[key] = found.entry[gidField]
		case "shell":
			state[key] = found.entry[shellField]
		case "passwordLocked":
			hash, err := passwordHash(req.Files, found.entry)
			if err != nil {
				return nil, err
			}

			state[key] = strconv.FormatBool(accounts.WithoutLock(hash) != hash)
		}
	}

	return state, nil
}

// Restore implements handler.Restorer. It returns a user, or a membership in a group, to its earlier state. The safety
// rules in package revert may limit that, for example by locking a user instead of removing it. It never removes a home
// directory.
func (h Handler) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	p, err := planUser(ctx, c.Request, states[0])
	if err == nil {
		err = p.run(ctx, c)
	}

	// If the user has running processes, lock the account instead of failing. The user may be the very person who runs
	// the pruning, and a failure would prevent sshd from reloading the files that are already restored.
	if p.Verb == revert.Remove && isBusy(err) {
		p.OnlyLock("it has running processes")
		err = p.run(ctx, c)
	}

	c.Params = p.revokedKeys()
	if err == nil && c.Params != nil {
		_, err = h.Ensure(ctx, c)
	}

	return cmp.Or(err, p.kept())
}

// isBusy reports whether userdel has refused to remove a user because the user has running processes.
func isBusy(err error) bool {
	const loggedIn = 8 // see userdel(8)

	exit, exited := errors.AsType[*command.ExitError](err)

	return exited && exit.Code == loggedIn
}

// PreviewPrune implements handler.Restorer. It returns the commands that Restore would run, and warns if the user's
// password would be lost.
func (h Handler) PreviewPrune(
	ctx context.Context,
	req handler.Request,
	states []handler.ObjectState,
) (preview handler.Preview, err error) {
	p, err := planUser(ctx, req, states[0])

	req.Params = p.revokedKeys()
	if err == nil && req.Params != nil {
		preview, err = h.Preview(ctx, req)
	}

	preview.Commands = p.commands()

	if p.Verb == revert.Remove && !p.Partial && p.Account.Now.HasPassword() {
		preview.Loss = "its password is lost"
	}

	return preview, cmp.Or(err, p.kept())
}

// A pruning says what to do with a user or group that is no longer declared, such as deleting or
// only locking it.
type pruning struct {
	revert.Decision
	hasKeys bool
}

// plan decides how to prune an account safely. argv is the command that would fully revert the
// account, such as userdel. The decision may be to do less, such as locking a user who still owns
// files.
func plan(ctx context.Context, req handler.Request, argv ...string) (p pruning, err error) {
	back, err := tools.Predict(req.Files, argv)
	if err := cmp.Or(req.CheckIdle(ctx, unit), err); err != nil {
		return p, err
	}

	made := host.AccountState{Kind: back.Kind, Name: back.Name, Before: back.After, After: back.Before}

	p.Decision, err = revert.Decide(revert.Prune, host.NewDraft(req.Files), revert.Change{Record: &host.UndoRecord{Account: &made}})
	p.SearchFiles(ctx, req.Query)

	return p, err
}

func planUser(ctx context.Context, req handler.Request, before handler.ObjectState) (pruning, error) {
	found, err := desired{name: before["name"], absent: true}.observe(ctx, req)
	if err != nil {
		return pruning{}, err
	}

	var argv []string

	switch {
	case before.Absent() && isMembership(before):
		others := slices.DeleteFunc(found.member, func(group string) bool { return group == before["groups"] })
		argv = []string{"usermod", "-G", strings.Join(others, ",")}
	case before.Absent():
		argv = []string{"userdel"}
	case found.entry == nil:
		argv = []string{"useradd"}
	default:
		argv, err = usermodTo(req.Files, found, before)
		if err != nil {
			return pruning{}, err
		}
	}

	p, err := plan(ctx, req, append(argv, "--", before["name"])...)
	p.hasKeys = found.entry != nil && mayHaveKeys(req.Files, found.entry)

	return p, err
}

// usermodTo returns the usermod command that restores the group, shell and password lock of a captured state. The
// caller must append the user's name.
func usermodTo(files *host.View, found *observation, state handler.ObjectState) ([]string, error) {
	shell := cmp.Or(state["shell"], found.entry[shellField])
	argv := []string{"usermod", "-g", cmp.Or(state["group"], found.entry[gidField]), "-s", shell}

	if _, err := files.Stat(shell); err != nil && shell != found.entry[shellField] {
		return nil, fmt.Errorf("user %s could not log in: %w: install the shell first", state["name"], err)
	}

	if locked, isManaged := state["passwordLocked"]; isManaged {
		want := desired{locked: new(locked == "true")}
		found.passwordLock(want, files)
		argv = append(argv, want.lockOption(found)...)
	}

	return argv, nil
}

func (p pruning) commands() (all [][]string) {
	if p.Acts() {
		for _, c := range p.Account.Commands() {
			all = append(all, c.Argv)
		}
	}

	return all
}

func (p pruning) run(ctx context.Context, c handler.Call) error {
	for _, argv := range p.commands() {
		if err := transaction(ctx, c, argv...); err != nil {
			return err
		}
	}

	return nil
}

// revokedKeys returns the Ensure parameters that remove the SSH keys of a user whom pruning locks
// instead of deleting. It returns nil if there are no such keys to remove.
func (p pruning) revokedKeys() map[string]string {
	if p.Verb != revert.Remove || !p.Partial || !p.hasKeys {
		return nil
	}

	return map[string]string{"name": p.Account.Name, "authorizedKeys": ""}
}

func (p pruning) kept() error {
	if p.Reason == "" {
		return nil
	}

	return &handler.KeptError{Reason: p.Reason, Only: p.Only}
}

// Capture implements handler.Restorer. It returns the group's GID, or an absent state if there is no such group.
func (Group) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	name := req.Params["name"]

	entry, err := groupEntry(req, name)
	if entry == nil {
		return handler.ObjectState{"name": name, "ensure": "absent"}, err
	}

	return handler.ObjectState{"name": name, "gid": entry[uidField]}, nil
}

// Restore implements handler.Restorer. It removes a group that Keel has created, or creates a removed group again with
// its earlier GID, as far as package revert allows.
func (Group) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	p, err := planGroup(ctx, c.Request, states[0])
	if err == nil {
		err = p.run(ctx, c)
	}

	return cmp.Or(err, p.kept())
}

// PreviewPrune returns the commands that pruning the group would run. A group that still has
// members gets no commands and no error, because the members may be pruned first. It implements
// handler.Restorer.
func (Group) PreviewPrune(ctx context.Context, req handler.Request, states []handler.ObjectState) (handler.Preview, error) {
	p, err := planGroup(ctx, req, states[0])
	return handler.Preview{Commands: p.commands()}, err
}

func planGroup(ctx context.Context, req handler.Request, before handler.ObjectState) (pruning, error) {
	if before.Absent() {
		return plan(ctx, req, "groupdel", "--", before["name"])
	}

	return plan(ctx, req, "groupadd", "-g", before["gid"], "--", before["name"])
}

// groupEntry returns the fields of a group's line in /etc/group, or nil if there is no such group.
func groupEntry(req handler.Request, name string) ([]string, error) {
	groups, err := accounts.Groups().Load(req.Files)
	if err != nil {
		return nil, err
	}

	for entry := range groups.Entries() {
		if entry[0] == name && len(entry) > uidField {
			return entry, nil
		}
	}

	return nil, nil
}
