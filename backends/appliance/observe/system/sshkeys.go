package system

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"path"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// keyPolicy describes how sshd finds authorized keys.
type keyPolicy struct {
	config      accounts.SSHDConfig
	passwords   map[string]accounts.Password
	strictModes bool
	// owners is false for a tree that was copied without its ownership.
	owners  bool
	problem *drift.Unknown // set if the files do not determine which keys are accepted
}

// loadKeyPolicy reads the files.
func loadKeyPolicy(h observe.Host) keyPolicy {
	passwd, err := h.Files.Stat("/etc/passwd")
	p := keyPolicy{owners: err == nil && passwd.UID == 0}
	p.config, err = accounts.LoadSSHDConfig(h.Files)
	p.passwords, _ = accounts.LoadPasswords(h.Files) // only root may read them
	p.strictModes = !strings.EqualFold(cmp.Or(p.config.Values("StrictModes")...), "no")

	if err != nil {
		p.problem = observe.ReadError(h.DisplayPath(accounts.SSHDConfigFile), err)
	}

	return p
}

// readKeyPolicy also checks that the configuration is valid and in effect.
func readKeyPolicy(ctx context.Context, h observe.Host) keyPolicy {
	p := loadKeyPolicy(h)

	// sshd validates its own configuration best, but needs this directory to do so.
	ready, _ := h.Exists("/run/sshd")
	switch {
	case p.problem != nil:
	case ready && h.Live:
		p.problem = checkRunningSSHD(ctx, h, p.config)
	case p.config.Unrecognized != nil:
		p.problem = observe.Unknownf(drift.Malformed, "%v", p.config.Unrecognized)
	}

	return p
}

// checkRunningSSHD returns a problem if sshd rejects its configuration, or runs with another one.
func checkRunningSSHD(ctx context.Context, h observe.Host, config accounts.SSHDConfig) *drift.Unknown {
	if syntax := h.Query(ctx, append([]string{"sshd", "-t"}, config.Arguments()...)...); !syntax.OK() {
		return syntax.Problem
	}

	pid := strings.TrimSpace(h.ReadFile("/run/sshd.pid").Text)
	title := h.ProcessFile(pid, "cmdline")
	if !strings.HasPrefix(title, "sshd: ") {
		return nil // it does not run, or starts on demand
	}

	if err := config.StartedWith(title); err != nil {
		return observe.Unknownf(drift.Unsupported, "%v", err)
	}

	return nil
}

// An account holds what sshd checks the permissions of key files against.
type account struct {
	name         string
	home         string
	uid          int
	gid          int
	groups       []string
	privateGroup bool // Debian's sshd allows such a group to write
}

// authorizedKeys reads the keys that sshd accepts for a user, with their options.
func (p keyPolicy) authorizedKeys(h observe.Host, user account) observe.Reading {
	r := observe.Found(nil, "", "users", user.name, "authorized_keys")
	var keys, sources []string
	files, err := p.config.KeyFiles(user.name, user.home, user.uid)

	for _, name := range files {
		file := h.ReadFile(name)
		if file.Absent() {
			continue
		}
		if !file.OK() {
			return observe.Unreadable(file.Problem, r.Path...)
		}

		sources = append(sources, file.Source)

		if reason := p.rejects(h, user, name); reason != "" {
			keys = append(keys, "(a file that sshd ignores)")
			r.Hint = reason
			continue
		}

		listed, hasOtherLines := listKeys(file.Text)
		keys = append(keys, listed...)

		if hasOtherLines {
			r.Hint = file.Source + " has lines that are not keys"
		}
	}

	r.Source = strings.Join(sources, ", ")

	if len(keys) > 0 {
		r.Value = keys
	}

	r.Unlisted = keys == nil && user.name != "root"

	// An unknown field blocks writes, which must not prevent revoking a denied user's keys.
	revoked := h.Spec.Get(r.Path...) != nil && len(h.Spec.Strings(r.Path...)) == 0
	if err == nil && keys != nil && !revoked {
		err = p.config.CheckLogin(user.name, user.uid, user.groups)

		if password, known := p.passwords[user.name]; known && err == nil {
			err = p.config.CheckAccount(user.name, password, h.Now())
		}
	}

	switch {
	case p.problem != nil:
		r.Value = *p.problem
	case err != nil:
		r.Value = *observe.Unknownf(drift.Unsupported, "%v", err)
	case p.config.HasKeysCommand(user.name):
		r.Value = *observe.Unknownf(drift.Unsupported, "sshd has an AuthorizedKeysCommand, which can accept other keys")
	}

	return r
}

// listKeys returns the keys in an authorized_keys file, with a placeholder for each that sshd
// does not accept.
func listKeys(text string) (keys []string, hasOtherLines bool) {
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimLeft(strings.TrimRight(line, " \t\r"), " \t")
		if line == "" || line[0] == '#' {
			continue
		}

		key, ok := accounts.ParseKey(line)
		switch {
		case ok && key.Complete() && key.ValidOptions():
			keys = append(keys, apispec.WithholdKey(key.Line))
		case strings.Contains(line, "AAAA"): // every key blob starts with this
			keys = append(keys, fmt.Sprintf("(an unrecognized key on line %d)", i+1))
		default:
			hasOtherLines = true
		}
	}

	return keys, hasOtherLines
}

// rejects returns why sshd ignores a key file, or "". It reads the file as the user, and with
// StrictModes nobody else may write to it or to its directories up to the home directory.
func (p keyPolicy) rejects(h observe.Host, user account, file string) string {
	for name := file; name != "/"; name = path.Dir(name) {
		info, err := h.Files.Stat(name)
		if err != nil {
			return observe.ReadError(h.DisplayPath(name), err).Reason
		}

		unsafe := p.strictModes && p.writableByOthers(user, info)
		unreadable := p.owners && !user.mayRead(info)
		if unsafe || unreadable {
			return fmt.Sprintf("%s has mode %04o and owner %d", h.DisplayPath(name), info.Mode().Perm(), info.UID)
		}

		if name == user.home {
			break
		}
	}

	return ""
}

// writableByOthers reports whether anyone but the user and root can change a file.
func (p keyPolicy) writableByOthers(user account, info host.Info) bool {
	if info.Mode()&0o002 != 0 {
		return true
	}
	if !p.owners {
		return false
	}

	ownGroup := info.GID == user.gid && user.privateGroup
	groupWrites := info.Mode()&0o020 != 0 && !ownGroup
	ownedByOther := info.UID != 0 && info.UID != user.uid

	return groupWrites || ownedByOther
}

// mayRead reports whether the user may be able to read a file, or to search a directory.
func (user account) mayRead(info host.Info) bool {
	if user.uid == 0 || info.ACL {
		return true
	}

	permission := fs.FileMode(0o4)
	if info.IsDir() {
		permission = 0o1
	}

	switch {
	case info.UID == user.uid:
		permission <<= 6
	case info.GID == user.gid:
		permission <<= 3
	}

	return info.Mode()&permission != 0
}

// AcceptedKeys returns the keys in the files that sshd trusts, by user. What cannot be read is omitted.
func AcceptedKeys(h observe.Host) map[string][]string {
	policy := loadKeyPolicy(h)
	groups := readGroupFile(h)
	users, _ := accounts.Users().Load(h.Files)

	all := map[string][]string{}
	for entry := range users.Entries() {
		if len(entry) < 7 {
			continue
		}

		user := groups.account(entry)
		files, _ := policy.config.ForGroups(user.groups).KeyFiles(user.name, user.home, user.uid)

		for _, name := range files {
			text, err := h.ReadExact(name, 1<<20)
			if staged, ok := h.Staged[h.ResolveLinks(name)]; ok { // undo records have no symlinks
				text = staged
			}

			if err == nil && policy.rejects(h, user, name) == "" {
				keys, _ := listKeys(text)
				all[user.name] = append(all[user.name], keys...)
			}
		}
	}

	return all
}
