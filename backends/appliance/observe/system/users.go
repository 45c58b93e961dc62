package system

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
)

// maxUsers is the maximum number of accounts. Each has files to read.
const maxUsers = 10000

// ReadUsers reads the accounts of passwd(5). An account without SSH keys is compared with
// a document that declares it, but not listed.
func ReadUsers(_ context.Context, h observe.Host) []observe.Reading {
	users, err := accounts.Users().Load(h.Files)
	source := h.DisplayPath("/etc/passwd")
	if err != nil {
		return []observe.Reading{observe.Unreadable(observe.ReadError(source, err), "users")}
	}
	var all []observe.Reading
	if elsewhere := checkAccountSources(h, users); elsewhere != nil {
		all = append(all, observe.Unreadable(elsewhere, "users"))
	}
	otherKeys := checkKeySources(h)
	groups, groupsErr := accounts.Groups().Load(h.Files)
	lists, primary := memberships(groups)
	seen := map[string]bool{}
	for entry := range users.Entries() {
		name := entry[0]
		if _, err := accounts.Number(entry[2]); err != nil || len(entry) < 7 || seen[name] {
			continue
		}
		if seen[name] = true; len(seen) > maxUsers {
			return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: fmt.Sprintf("%s has more than %d accounts", source, maxUsers)}, "users")}
		}
		keys := authorizedKeys(h, name, entry[5])
		if otherKeys != nil {
			// Without keys in its home directory, a user is only listed if it is root.
			unlisted := keys.Value == nil && name != "root"
			keys = observe.Unreadable(otherKeys, keys.Path...)
			keys.Unlisted = unlisted
		}
		_, unknown := keys.Value.(drift.Unknown)
		shell := observe.Found(entry[6], source, "users", name, "shell")
		if entry[6] == "" {
			shell.Value, shell.Remark = "/bin/sh", "the default for an empty shell field"
		}
		member := observe.Found(nil, h.DisplayPath("/etc/group"), "users", name, "groups")
		if groupsErr != nil {
			member.Value = *observe.ReadError(h.DisplayPath("/etc/group"), groupsErr)
		} else if len(lists[name]) > 0 {
			member.Value = lists[name]
		}
		if group := primary[entry[3]]; group != "" {
			member.Note = "its primary group is " + group
		}
		shell.Unlisted = keys.Value == nil || unknown
		member.Unlisted = shell.Unlisted
		all = append(all, keys, shell, member)
	}
	return all
}

// memberships returns the groups that list each user, in file order, and the name of the
// group for each ID.
func memberships(groups accounts.List) (of map[string][]string, name map[string]string) {
	of, name = map[string][]string{}, map[string]string{}
	seen := map[string]bool{}
	for entry := range groups.Entries() {
		if _, again := name[entry[2]]; !again {
			name[entry[2]] = entry[0]
		}
		if len(entry) < 4 || seen[entry[0]] {
			continue
		}
		seen[entry[0]] = true
		for user := range strings.SplitSeq(entry[3], ",") {
			if n := len(of[user]); n == 0 || of[user][n-1] != entry[0] {
				of[user] = append(of[user], entry[0])
			}
		}
	}
	return of, name
}

// authorizedKeys reads the SSH keys of a user, with their options.
func authorizedKeys(h observe.Host, user, home string) observe.Reading {
	var keys, sources []string
	invalid := false
	file := path.Join("/", home, ".ssh/authorized_keys")
	for _, name := range []string{file, file + "2"} {
		text := h.ReadFile(name)
		if text.Absent() {
			continue
		}
		if !text.OK() {
			return observe.Unreadable(text.Problem, "users", user, "authorized_keys")
		}
		for _, line := range conf.Lines(text.Text) {
			if key, ok := accounts.ParseKey(line); ok {
				keys = append(keys, withoutCommand(key))
			} else {
				invalid = true
			}
		}
		sources = append(sources, text.Source)
	}
	r := observe.Found(nil, strings.Join(sources, ", "), "users", user, "authorized_keys")
	if len(keys) > 0 {
		r.Value = keys
	}
	if invalid {
		r.Note = r.Source + " has lines that are not keys"
	}
	return r
}

// checkKeySources returns a problem if sshd reads keys from other files than those in the home
// directories, even if only for some users.
func checkKeySources(h observe.Host) *drift.Unknown {
	const config = "/etc/ssh/sshd_config"
	settings, problem := h.Directives(config, "", conf.ParseSSHD)
	for _, s := range settings {
		for _, file := range s.Args {
			if name := strings.TrimPrefix(file, "%h/"); name != ".ssh/authorized_keys" && name != ".ssh/authorized_keys2" {
				return &drift.Unknown{Kind: drift.Unsupported, Reason: fmt.Sprintf(
					"%s, or a file that it includes, sets AuthorizedKeysFile to %s, and keel reads only .ssh/authorized_keys", h.DisplayPath(config), file)}
			}
		}
	}
	return problem
}

// keyOption is one option of authorized_keys. As for sshd, only \" is special in quotes.
var keyOption = regexp.MustCompile(`(?:"(?:[^"\\]|\\+[^\\])*"|\\+"|[^,"])+`)

// withoutCommand returns the line of a key without commands and variables, which may hold
// passwords.
func withoutCommand(key accounts.Key) string {
	return keyOption.ReplaceAllStringFunc(key.Options, func(option string) string {
		name, _, _ := strings.Cut(option, "=")
		if strings.EqualFold(name, "command") || strings.EqualFold(name, "environment") {
			return name + `="(withheld)"`
		}
		return option
	}) + strings.TrimPrefix(key.Line, key.Options)
}

// checkAccountSources returns why an account that passwd does not list may exist: the lines of
// compat mode, or a name service such as LDAP.
func checkAccountSources(h observe.Host, users accounts.List) *drift.Unknown {
	if users.Compat() {
		return &drift.Unknown{Kind: drift.Unsupported, Reason: h.DisplayPath("/etc/passwd") + " includes accounts of another source (+)"}
	}
	services, problem := nameServices(h, "passwd")
	if problem != nil {
		return problem
	}
	for _, service := range services {
		if !slices.Contains([]string{"files", "compat", "systemd", "altfiles", "usrfiles"}, service) && service[0] != '[' {
			return &drift.Unknown{Kind: drift.Unsupported, Reason: fmt.Sprintf("%s also takes accounts from %s, which keel does not query", h.DisplayPath(nsswitch), service)}
		}
	}
	return nil
}

const nsswitch = "/etc/nsswitch.conf"

// nameServices returns where libc looks names of a database up, see
// nsswitch.conf(5).
func nameServices(h observe.Host, database string) (services []string, problem *drift.Unknown) {
	file := h.ReadFile(nsswitch)
	if !file.OK() && !file.Absent() {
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
