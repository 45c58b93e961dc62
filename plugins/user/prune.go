package user

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
)

// entryKey holds the line of the account in an ObjectState, so that any change to it shows.
const entryKey = "entry"

func isMembership(params map[string]string) bool { return params["append"] == "true" }

// Capture implements handler.Restorer. The SSH keys are a file, and are restored as one.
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

// A pruning is the declaration that reverts the changes to an account.
type pruning struct {
	params map[string]string // nil: there is nothing to do
	ifBusy map[string]string // instead of params, if the user has processes
	kept   error             // a *handler.KeptError, or nil
	loss   string            // see handler.Preview
}

// Restore implements handler.Restorer. A home directory stays.
func (h Handler) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	p, err := planPruning(ctx, c.Request, states[0])
	if err == nil && p.params != nil {
		c.Params = p.params
		_, err = h.Ensure(ctx, c)
	}

	// She may be the one who prunes. A failure would keep sshd from reading the files that are already restored.
	if p.ifBusy != nil && isBusy(err) {
		c.Params = p.ifBusy
		p.kept = &handler.KeptError{Reason: "it has running processes, so it is only locked"}
		_, err = h.Ensure(ctx, c)
	}

	return cmp.Or(err, p.kept)
}

// isBusy reports whether userdel has refused to remove a user who has processes.
func isBusy(err error) bool {
	const loggedIn = 8 // see userdel(8)

	exit, exited := errors.AsType[*command.ExitError](err)

	return exited && exit.Code == loggedIn
}

// PreviewPrune implements handler.PrunePreviewer.
func (h Handler) PreviewPrune(
	ctx context.Context,
	req handler.Request,
	states []handler.ObjectState,
) (preview handler.Preview, err error) {
	p, err := planPruning(ctx, req, states[0])
	if err == nil && p.params != nil {
		req.Params = p.params
		preview, err = h.Preview(ctx, req)
	}

	preview.Loss = p.loss

	return preview, cmp.Or(err, p.kept)
}

func planPruning(ctx context.Context, req handler.Request, before handler.ObjectState) (pruning, error) {
	found, err := desired{name: before["name"], absent: true}.observe(ctx, req)

	switch {
	case err != nil:
		return pruning{}, err
	case found.entry == nil && before.Absent():
		return pruning{}, nil
	case found.entry == nil:
		return pruning{kept: &handler.KeptError{Reason: "a removed user is not created again"}}, nil
	case !before.Absent():
		return planReturn(req, found.entry, before)
	case isMembership(before):
		others := slices.DeleteFunc(found.member, func(group string) bool { return group == before["groups"] })
		return pruning{params: map[string]string{"name": before["name"], "groups": strings.Join(others, ",")}}, nil
	default:
		return planRemoval(ctx, req, found.entry), nil
	}
}

// planReturn restores those properties of a user that give it no more than it has now.
func planReturn(req handler.Request, entry []string, before handler.ObjectState) (pruning, error) {
	name := entry[0]

	ownGroup, err := groupEntry(req, name)
	if err != nil {
		return pruning{}, err
	}

	wasInOwnGroup := ownGroup != nil && before["group"] == ownGroup[uidField]
	grants := map[string]bool{
		"group":          before["group"] != entry[gidField] && !wasInOwnGroup,
		"shell":          accounts.IsShell(before["shell"]) && !accounts.IsShell(entry[shellField]),
		"passwordLocked": before["passwordLocked"] == "false",
	}

	p := pruning{params: map[string]string{"name": name}}
	kept := &handler.KeptError{Reason: handler.WouldGrant}

	for _, key := range slices.Sorted(maps.Keys(grants)) {
		switch {
		case before[key] == "": // it was not managed
		case grants[key]:
			kept.Only = append(kept.Only, key+" of user "+name)
			p.kept = kept
		default:
			p.params[key] = before[key]
		}
	}

	return p, nil
}

// planRemoval removes a user, or locks it if the next account would get its UID, and with that its files.
func planRemoval(ctx context.Context, req handler.Request, entry []string) pruning {
	name := entry[0]
	uid := entry[uidField]

	locked := map[string]string{"name": name, "passwordLocked": "true", "groups": ""}
	if mayHaveKeys(req.Files, entry) {
		locked["authorizedKeys"] = ""
	}

	removal := pruning{params: map[string]string{"name": name, "ensure": "absent"}, ifBusy: locked}

	if hash, err := passwordHash(req.Files, entry); err != nil || accounts.WithoutLock(hash) != "" {
		removal.loss = "its password is lost"
	}

	// See uidForNewUser.
	home := "/home/" + name
	if homeReservesUID := strconv.Itoa(ownerOfHome(req.Files, home)) == uid; homeReservesUID {
		removal.kept = &handler.KeptError{Only: []string{home}, Reason: "the files of the removed user still have UID " + uid}
		return removal
	}

	reason := tools.FindOwned(ctx, req.Query, "-user", uid)
	if reason == "" {
		return removal
	}

	return pruning{params: locked, kept: &handler.KeptError{Reason: reason + ", so it is only locked"}}
}

// Capture implements handler.Restorer.
func (Group) Capture(_ context.Context, req handler.Request) (handler.ObjectState, error) {
	name := req.Params["name"]

	entry, err := groupEntry(req, name)
	if entry == nil {
		return handler.ObjectState{"name": name, "ensure": "absent"}, err
	}

	return handler.ObjectState{"name": name, "gid": entry[uidField]}, nil
}

// Restore implements handler.Restorer.
func (h Group) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	c.Params = states[0]

	entry, err := groupEntry(c.Request, c.Params["name"])
	if err == nil && entry != nil && states[0].Absent() {
		err = checkUnused(ctx, c.Request, entry)
	}
	if err != nil {
		return err
	}

	_, err = h.Ensure(ctx, c)
	return err
}

// checkUnused returns a *handler.KeptError if a group has members or files.
func checkUnused(ctx context.Context, req handler.Request, group []string) error {
	users, err := usersOf(req, group)
	if err != nil {
		return err
	}
	if len(users) > 0 {
		return &handler.KeptError{Reason: "it has members: " + handler.Listed(users)}
	}

	if reason := tools.FindOwned(ctx, req.Query, "-group", group[uidField]); reason != "" {
		return &handler.KeptError{Reason: reason}
	}

	return nil
}

// groupEntry returns the line of a group, or nil.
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

// usersOf returns the members of a group, and the users whose primary group it is.
func usersOf(req handler.Request, group []string) ([]string, error) {
	users, err := accounts.Users().Load(req.Files)
	if err != nil {
		return nil, err
	}

	names := slices.DeleteFunc(accounts.Members(group), func(name string) bool { return name == "" })

	return append(names, withPrimaryGroup(users, group[uidField])...), nil
}
