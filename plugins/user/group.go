package user

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Group is the handler for one group. It runs the managed root's own groupadd and groupdel, or pw on FreeBSD.
type Group struct{ handler.AlwaysReversible }

// Name returns "group".
func (Group) Name() string { return "group" }

// Params lists the parameters.
func (Group) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "name",
			Kind:     "string",
			Required: true,
			Help:     `The name of the group.`,
		},
		{
			Name: "gid",
			Kind: "int",
			Help: `The GID. If omitted, a new group gets the next free one.`,
		},
		{
			Name:    "system",
			Kind:    "bool",
			Default: "false",
			Help:    `Whether a new group gets its GID from the range of system groups.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the group exists. The primary group of a user is never removed.`,
		},
	}
}

// Describe returns one object for the group.
func (Group) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{
		ID:     handler.Claim{Kind: "group", Name: params["name"]},
		Absent: params["ensure"] == "absent",
	})
}

// Validate reports every missing or invalid parameter.
func (Group) Validate(params map[string]string) error {
	_, err := readGroup(&handler.Values{Params: params, Raw: true})
	return err
}

type desiredGroup struct {
	name   string
	gid    *int
	system bool
	absent bool
}

func readGroup(v *handler.Values) (desiredGroup, error) {
	name, ok := v.Required("name", "operators")
	if ok && !userName.MatchString(name) {
		v.Fail("name", "%s is not valid: begin with a letter, and use at most 32 letters, digits and _.-", v.Show(name))
	}

	g := desiredGroup{name: name, system: v.Flag("system"), absent: v.Absent()}
	if value, ok := v.Get("gid"); ok {
		gid, err := accounts.Number(value)
		g.gid = &gid

		if err != nil {
			v.Fail("gid", `%s is not a GID: write digits, as in "1200"`, v.Show(value))
		} else if g.absent {
			v.Fail("gid", "not allowed for an absent group: remove gid, or write ensure: present")
		}
	}

	return g, v.Err()
}

// Observe returns the field "group", and "gid" if it is declared.
func (Group) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	g, err := readGroup(req.Values())
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	if err := req.CheckIdle(ctx, unit); err != nil {
		return nil, nil, err
	}

	groups, err := accounts.Groups().Load(req.Files)
	if err != nil {
		return nil, nil, err
	}

	var want, name, gid any

	id, err := groups.ID(g.name)
	if err == nil {
		name = g.name
		gid = strconv.Itoa(id)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("group %s %w", g.name, err)
	}

	if !g.absent {
		want = g.name
	}

	inUse := ""
	if g.absent && name != nil {
		inUse = primaryUse(req.Files, id)
	}

	var o observation
	o.conflict("group", want, name, inUse)

	if g.gid != nil {
		note := ""
		if name != nil {
			note = "the GID of an existing group is not changed, because files would keep the old one: declare the current GID"
		} else if owner := groups.Name(*g.gid); !accounts.IsNumber(owner) {
			note = "that GID belongs to group " + owner + ": choose another"
		}

		o.conflict("gid", strconv.Itoa(*g.gid), gid, note)
	}

	return o.declared, o.observed, nil
}

// primaryUse returns the reason why groupdel would refuse to remove a group, which is that it is a user's primary
// group. It returns "" if no user has that primary group.
func primaryUse(files *host.View, gid int) string {
	users, _ := accounts.Users().Load(files) // after an error, leave the check to groupdel

	for user := range users.Entries() {
		if len(user) > gidField && user[gidField] == strconv.Itoa(gid) {
			return "it is the primary group of user " + user[0] + ": remove that user first, or give it another group"
		}
	}

	return ""
}

// Ensure creates or removes the group.
func (h Group) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	declared, observed, err := h.Observe(ctx, c.Request)
	if err != nil {
		return false, err
	}

	report := drift.Compare(declared, observed)
	if err := report.Refusal(); err != nil || report.InSync() {
		return false, err
	}

	preview, err := h.Preview(ctx, c.Request)
	if err != nil {
		return false, err
	}

	err = transaction(ctx, c, preview.Commands[0]...)

	return err == nil, err
}

// command returns the command that creates or removes the group. The argument is the GID for a new group that declares
// none, or 0 to let groupadd choose.
func (g desiredGroup) command(newGID int) []string {
	argv := []string{"groupadd"}
	switch {
	case g.absent:
		argv = []string{"groupdel"}
	case g.gid != nil:
		argv = append(argv, "-g", strconv.Itoa(*g.gid))
	case g.system:
		argv = append(argv, "-r")
	case newGID != 0:
		argv = append(argv, "-g", strconv.Itoa(newGID))
	}

	return append(argv, "--", g.name)
}

// Preview implements handler.Previewer. It returns the command that creates or removes the group, and assumes that the
// group has drifted.
func (Group) Preview(_ context.Context, req handler.Request) (handler.Preview, error) {
	g, err := readGroup(req.Values())
	if err != nil {
		return handler.Preview{}, err
	}

	groups, err := accounts.Groups().Load(req.Files)

	return handler.Preview{Commands: [][]string{g.command(gidForNewGroup(req.Files, groups))}}, err
}
