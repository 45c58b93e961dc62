package system

import (
	"context"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/drift"
)

// maxUsers is the maximum number of accounts. Each has files to read.
const maxUsers = 10000

// ReadUsers reads the accounts of passwd(5). An account without SSH keys is compared with
// a document that declares it, but not listed.
func ReadUsers(ctx context.Context, h observe.Inspector) []observe.Reading {
	source := h.DisplayPath("/etc/passwd")
	users, err := accounts.Users().Load(h.Files)
	if err != nil {
		return []observe.Reading{observe.Unreadable(observe.ReadError(source, err), "users")}
	}

	var all []observe.Reading
	if elsewhere := checkAccountSources(h, users); elsewhere != nil {
		all = append(all, observe.Unreadable(elsewhere, "users"))
	}

	policy := readKeyPolicy(ctx, h)
	groups := readGroupFile(h)

	seen := users.Irregular()
	for _, name := range h.Spec.Keys("users") {
		if seen[name] {
			problem := observe.Unknownf(drift.Malformed, "%s has a malformed line for %s: run pwck", source, name)
			all = append(all, observe.Unreadable(problem, "users", name))
		}
	}

	for entry := range users.Entries() {
		name := entry[0]
		if len(entry) < 7 || seen[strings.TrimSpace(name)] {
			continue
		}

		seen[name] = true
		if len(seen) > maxUsers {
			problem := observe.Unknownf(drift.Unsupported, "%s has more than %d accounts", source, maxUsers)
			return []observe.Reading{observe.Unreadable(problem, "users")}
		}

		keys := policy.authorizedKeys(h, groups.account(entry))
		shell := shellReading(source, name, entry[6])
		member := groups.membership(name, entry[3])

		_, unknown := keys.Value.(drift.Unknown)
		shell.Unlisted = keys.Value == nil || unknown
		member.Unlisted = shell.Unlisted

		all = append(all, keys, shell, member)
	}

	return all
}

func shellReading(source, user, shell string) observe.Reading {
	r := observe.Found(shell, source, "users", user, "shell")
	if shell == "" {
		r.Value = "/bin/sh"
		r.Remark = "the default for an empty shell field"
	}

	return r
}

// groupFile is what group(5) says about users.
type groupFile struct {
	source    string
	err       error               // from reading it
	groupsOf  map[string][]string // supplementary groups by user
	nameOf    map[string]string   // by GID
	irregular map[string]bool     // users in malformed lines
}

func readGroupFile(h observe.Inspector) groupFile {
	groups, err := accounts.Groups().Load(h.Files)
	groupsOf, nameOf := memberships(groups)

	return groupFile{
		source:    h.DisplayPath("/etc/group"),
		err:       err,
		groupsOf:  groupsOf,
		nameOf:    nameOf,
		irregular: groups.Irregular(),
	}
}

// account returns the user of a regular entry of passwd(5).
func (g groupFile) account(entry []string) access.Account {
	user := access.Account{
		Name:    entry[0],
		Home:    path.Join("/", entry[5]),
		Primary: g.nameOf[entry[3]],
		Groups:  g.groupsOf[entry[0]],
	}
	user.UID, _ = accounts.Number(entry[2]) // validated by Irregular
	user.GID, _ = accounts.Number(entry[3])

	return user
}

// membership returns the supplementary groups of a user whose primary group is gid.
func (g groupFile) membership(user, gid string) observe.Reading {
	r := observe.Found(nil, g.source, "users", user, "groups")
	switch {
	case g.err != nil:
		r.Value = *observe.ReadError(g.source, g.err)
	case g.irregular[user]:
		r.Value = *observe.Unknownf(drift.Malformed, "%s lists %s in a malformed or commented-out line: run grpck",
			g.source, user)
	case len(g.groupsOf[user]) > 0:
		r.Value = g.groupsOf[user]
	}

	if primary := g.nameOf[gid]; primary != "" {
		r.Hint = "its primary group is " + primary
	}

	return r
}

// memberships returns the groups that list each user, in file order, and the name of the
// group for each ID.
func memberships(groups accounts.List) (groupsOf map[string][]string, nameOf map[string]string) {
	groupsOf = map[string][]string{}
	nameOf = map[string]string{}
	for entry := range groups.Entries() {
		id, err := accounts.Number(entry[2])
		if err != nil {
			continue
		}

		gid := strconv.Itoa(id)
		if nameOf[gid] == "" {
			nameOf[gid] = entry[0]
		}

		for _, user := range accounts.Members(entry) { // membership is by ID
			if !slices.Contains(groupsOf[user], nameOf[gid]) {
				groupsOf[user] = append(groupsOf[user], nameOf[gid])
			}
		}
	}

	return groupsOf, nameOf
}

// checkAccountSources returns why an account that passwd does not list may exist: the lines of
// compat mode, or a name service such as LDAP.
func checkAccountSources(h observe.Inspector, users accounts.List) *drift.Unknown {
	if users.Compat() {
		return &drift.Unknown{
			Kind:   drift.Unsupported,
			Reason: h.DisplayPath("/etc/passwd") + " includes accounts of another source (+)",
		}
	}

	services, problem := nameServices(h, "passwd")
	if problem != nil {
		return problem
	}

	for _, service := range services {
		isLocal := slices.Contains([]string{"files", "compat", "systemd", "altfiles", "usrfiles"}, service)
		isAction := service[0] == '['
		if !isLocal && !isAction {
			return observe.Unknownf(drift.Unsupported, "%s also takes accounts from %s, which keel does not query",
				h.DisplayPath(nsswitch), service)
		}
	}

	return nil
}

const nsswitch = "/etc/nsswitch.conf"

// nameServices returns where libc looks names of a database up, see
// nsswitch.conf(5).
func nameServices(h observe.Inspector, database string) (services []string, problem *drift.Unknown) {
	file := h.ReadFile(nsswitch)
	if file.Failed() {
		return nil, file.Problem
	}

	for _, line := range conf.Lines(file.Text) {
		line, _, _ = strings.Cut(line, "#")
		if name, list, _ := strings.Cut(line, ":"); strings.Trim(name, conf.Whitespace) == database {
			services = conf.Words(list)
		}
	}

	return services, nil
}
