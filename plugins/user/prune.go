package user

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
)

// In an ObjectState, entryKey holds the line of the account, so that any change to it shows. memberPrefix
// and the name of a group say whether a user is in it.
const (
	entryKey     = "entry"
	memberPrefix = "member:"
)

// Capture implements handler.Restorer. The SSH keys are a file, and are restored as one.
func (Handler) Capture(ctx context.Context, req handler.Request) (handler.ObjectState, error) {
	state := handler.ObjectState{"name": req.Params["name"]}

	found, err := desired{name: req.Params["name"]}.observe(ctx, req)
	if err != nil {
		return nil, err
	}

	if found.entry == nil {
		state["ensure"] = "absent"
		return state, nil
	}

	state[entryKey] = strings.Join(found.entry[uidField:], ":")

	for key, value := range req.Params {
		switch group, isMembership := strings.CutPrefix(key, memberPrefix); {
		case isMembership:
			found.addMemberships(state, []string{group})
		case key == "groups" && req.Params["append"] == "true":
			found.addMemberships(state, handler.List(value))
		case key == "groups":
			found.addMemberships(state, slices.Concat(handler.List(value), found.member))
		case key == "group":
			state[key] = found.entry[gidField]
		case key == "shell":
			state[key] = found.entry[shellField]
		case key == "passwordLocked":
			hash, err := passwordHash(req.Files, found.entry)
			if err != nil {
				return nil, err
			}

			state[key] = strconv.FormatBool(withoutLock(hash) != hash)
		}
	}

	return state, nil
}

func (o *observation) addMemberships(state handler.ObjectState, groups []string) {
	for _, group := range groups {
		state[memberPrefix+group] = strconv.FormatBool(slices.Contains(o.member, group))
	}
}

// Restore implements handler.Restorer. A home directory stays.
func (h Handler) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	before := states[0]

	found, err := desired{name: before["name"]}.observe(ctx, c.Request)
	if err != nil {
		return err
	}

	if found.entry == nil && !before.Absent() {
		return &handler.KeptError{Reason: "a removed user is not created again, because its password is lost"}
	}

	c.Params = handler.Replace(nil, map[string]string{
		"name":           before["name"],
		"ensure":         before["ensure"],
		"group":          before["group"],
		"shell":          before["shell"],
		"passwordLocked": before["passwordLocked"],
	})

	if !before.Absent() {
		c.Params["groups"] = strings.Join(earlierGroups(found.member, before), ",")
	}

	_, err = h.Ensure(ctx, c)
	return err
}

// earlierGroups returns the current groups of a user, corrected by those that a state has.
func earlierGroups(current []string, before handler.ObjectState) []string {
	groups := slices.DeleteFunc(slices.Clone(current), func(group string) bool {
		return before[memberPrefix+group] == "false"
	})

	for key, wasMember := range before {
		if group, ok := strings.CutPrefix(key, memberPrefix); ok && wasMember == "true" {
			groups = append(groups, group)
		}
	}

	return groups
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
	if err != nil {
		return err
	}

	if entry != nil && states[0].Absent() {
		users, err := usersOf(c.Request, entry)
		if err != nil {
			return err
		}
		if len(users) > 0 {
			return &handler.KeptError{Reason: "it has members: " + handler.Listed(users)}
		}
	}

	_, err = h.Ensure(ctx, c)
	return err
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
