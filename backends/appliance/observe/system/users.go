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

// maxUsers limits the number of accounts that ReadUsers handles, because it reads key files for each account.
const maxUsers = 10000

// ReadUsers reads the SSH keys, the shell and the groups of each account in /etc/passwd. An account without SSH keys,
// such as a system account, is left out of the output unless the spec declares it. Root's keys are always listed.
func ReadUsers(ctx context.Context, insp observe.Inspector) []observe.Reading {
	source := insp.DisplayPath("/etc/passwd")
	users, err := accounts.Users().Load(insp.Files)
	if err != nil {
		return []observe.Reading{observe.Unreadable(observe.ReadError(source, err), "users")}
	}

	var all []observe.Reading
	if elsewhere := checkAccountSources(insp, users); elsewhere != nil {
		all = append(all, observe.Unreadable(elsewhere, "users"))
	}

	policy := readKeyPolicy(ctx, insp)
	groups := readGroupFile(insp)

	seen := users.Irregular()
	for _, name := range insp.Spec.Keys("users") {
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

		keys := policy.authorizedKeys(insp, groups.account(entry))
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

// A groupFile holds the group memberships from /etc/group.
type groupFile struct {
	source    string
	err       error               // the error from reading the file, if any
	groupsOf  map[string][]string // supplementary groups by user
	nameOf    map[string]string   // group names by GID
	irregular map[string]bool     // the users that appear in malformed lines
}

func readGroupFile(insp observe.Inspector) groupFile {
	groups, err := accounts.Groups().Load(insp.Files)
	groupsOf, nameOf := memberships(groups)

	return groupFile{
		source:    insp.DisplayPath("/etc/group"),
		err:       err,
		groupsOf:  groupsOf,
		nameOf:    nameOf,
		irregular: groups.Irregular(),
	}
}

// account returns the Account for an entry of passwd(5), with the user's groups. The entry must be well-formed.
func (g groupFile) account(entry []string) access.Account {
	user := access.Account{
		Name:    entry[0],
		Home:    path.Join("/", entry[5]),
		Primary: g.nameOf[entry[3]],
		Groups:  g.groupsOf[entry[0]],
	}
	user.UID, _ = accounts.Number(entry[2]) // ReadUsers skips entries with invalid IDs
	user.GID, _ = accounts.Number(entry[3])

	return user
}

// membership returns a user's supplementary groups, as the host's value for users.NAME.groups in
// the spec. gid is the user's primary group, which is only mentioned in a hint.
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
		r.Hint = "the user's primary group is " + primary
	}

	return r
}

// memberships returns the names of each user's supplementary groups in file order, and the name of the group for each
// GID.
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

		// Membership is by GID. If several groups share a GID, their members are reported under the first group's name.
		for _, user := range accounts.Members(entry) {
			if !slices.Contains(groupsOf[user], nameOf[gid]) {
				groupsOf[user] = append(groupsOf[user], nameOf[gid])
			}
		}
	}

	return groupsOf, nameOf
}

// checkAccountSources returns a problem if the host may have accounts that /etc/passwd does not list. Such accounts
// come from the "+" lines of compat mode, or from a name service such as LDAP.
func checkAccountSources(insp observe.Inspector, users accounts.List) *drift.Unknown {
	if users.Compat() {
		return &drift.Unknown{
			Kind: drift.Unsupported,
			Reason: insp.DisplayPath("/etc/passwd") + " includes accounts from another source with + lines, " +
				"which keel does not follow",
		}
	}

	services, problem := nameServices(insp, "passwd")
	if problem != nil {
		return problem
	}

	for _, service := range services {
		isLocal := slices.Contains([]string{"files", "compat", "systemd", "altfiles", "usrfiles"}, service)
		isAction := service[0] == '['
		if !isLocal && !isAction {
			return observe.Unknownf(drift.Unsupported, "%s also takes accounts from %s, which keel does not query",
				insp.DisplayPath(nsswitch), service)
		}
	}

	return nil
}

const nsswitch = "/etc/nsswitch.conf"

// nameServices returns the services that nsswitch.conf(5) lists for a database such as "passwd" or "hosts". The result
// includes actions in brackets, such as [NOTFOUND=return].
func nameServices(insp observe.Inspector, database string) (services []string, problem *drift.Unknown) {
	file := insp.ReadFile(nsswitch)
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
