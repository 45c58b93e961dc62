package system

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
)

// SSHDConfig is the configuration file of the SSH server.
const SSHDConfig = "/etc/ssh/sshd_config"

// keyPolicy describes how sshd finds authorized keys.
type keyPolicy struct {
	files       []string // relative to the home directory
	strictModes bool
	// owners is false for a tree that was copied without its ownership.
	owners  bool
	problem *drift.Unknown // set if the files do not determine which keys are accepted
}

// readKeyPolicy reads the sshd configuration. Match blocks are not evaluated, so a setting
// that could apply to any user makes all keys unknown.
func readKeyPolicy(ctx context.Context, h observe.Host) keyPolicy {
	defaults := []string{".ssh/authorized_keys", ".ssh/authorized_keys2"}
	settings, problem := h.Directives(SSHDConfig, "", conf.ParseSSHD)
	passwd, err := h.Files.Stat("/etc/passwd")
	p := keyPolicy{files: defaults, strictModes: true, owners: err == nil && passwd.UID == 0, problem: problem}
	unsupported := func(what string) {
		p.problem = observe.Unknownf(drift.Unsupported, "%s, or a file that it includes, %s", h.DisplayPath(SSHDConfig), what)
	}
	// sshd validates its own configuration best, but needs this directory to do so.
	verified, _ := h.Exists("/run/sshd")
	if verified = verified && h.Live; verified {
		p.problem = cmp.Or(p.problem, h.Query(ctx, "sshd", "-t").Problem)
	}
	seen := map[string]bool{}
	for _, s := range settings {
		value := strings.Join(s.Args, " ")
		switch {
		case s.Name == conf.Unrecognized && !verified:
			unsupported(fmt.Sprintf("has an unrecognized setting on line %d", s.Line))
		case seen[s.Name] && !seen["match"]: // the first value wins
		case s.Name == "authorizedkeyscommand":
			unsupported("sets AuthorizedKeysCommand, which can accept other keys")
		case s.Name == "pubkeyauthentication" && !strings.EqualFold(value, "yes"):
			unsupported("disables PubkeyAuthentication")
		case s.Name == "strictmodes" && !seen[s.Name]:
			p.strictModes = !strings.EqualFold(value, "no")
		case s.Name == "authorizedkeysfile":
			var files []string
			for _, file := range s.Args {
				files = append(files, strings.TrimPrefix(file, "%h/"))
			}
			if !slices.Equal(files, p.files) && (seen["match"] || !slices.Equal(files, defaults[:1])) {
				unsupported("sets AuthorizedKeysFile to " + value + ", and keel reads only .ssh/authorized_keys")
			} else {
				p.files = files
			}
		}
		seen[s.Name] = true
	}
	return p
}

// An account holds what sshd checks the permissions of key files against.
type account struct {
	name, home   string
	uid, gid     int
	privateGroup bool // Debian's sshd allows such a group to write
}

// authorizedKeys reads the keys that sshd accepts for a user, with their options.
func (p keyPolicy) authorizedKeys(h observe.Host, user account) observe.Reading {
	r := observe.Found(nil, "", "users", user.name, "authorized_keys")
	var keys, sources []string
	for _, name := range p.files {
		name = path.Join(user.home, name)
		file := h.ReadFile(name)
		if file.Absent() {
			continue
		}
		if !file.OK() {
			return observe.Unreadable(file.Problem, r.Path...)
		}
		sources = append(sources, file.Source)
		if reason := p.rejects(h, user, name); reason != "" {
			keys, r.Hint = append(keys, "(a file that sshd ignores)"), reason
			continue
		}
		for i, line := range strings.Split(file.Text, "\n") {
			line = strings.TrimLeft(strings.TrimRight(line, " \t\r"), " \t")
			switch key, ok := accounts.ParseKey(line); {
			case line == "" || line[0] == '#':
			case ok && strings.HasPrefix(line, key.Line) && key.Complete() && validOptions.MatchString(key.Options):
				keys = append(keys, withoutCommand(key))
			case strings.Contains(line, "AAAA"): // every key blob starts with this
				keys = append(keys, fmt.Sprintf("(an unrecognized key on line %d)", i+1))
			default:
				r.Hint = file.Source + " has lines that are not keys"
			}
		}
	}
	if r.Source = strings.Join(sources, ", "); len(keys) > 0 {
		r.Value = keys
	}
	return r
}

// rejects returns why sshd ignores a key file, or "". It reads the file as the user, and with
// StrictModes nobody else may write to it or to its directories up to the home directory.
func (p keyPolicy) rejects(h observe.Host, user account, file string) string {
	for _, name := range []string{file, path.Dir(file), user.home} {
		info, err := h.Files.Stat(name)
		if err != nil {
			return observe.ReadError(h.DisplayPath(name), err).Reason
		}
		mode, access := info.Mode().Perm(), fs.FileMode(0o4)
		if info.IsDir() {
			access = 0o1
		}
		if info.UID == user.uid {
			access <<= 6
		} else if info.GID == user.gid {
			access <<= 3
		}
		groupWrites := mode&0o020 != 0 && (info.GID != user.gid || !user.privateGroup)
		unsafe := mode&0o002 != 0 || p.owners && (groupWrites || info.UID != 0 && info.UID != user.uid)
		if p.strictModes && unsafe || p.owners && user.uid != 0 && mode&access == 0 && !info.ACL {
			return fmt.Sprintf("%s has mode %04o and owner %d", h.DisplayPath(name), mode, info.UID)
		}
	}
	return ""
}

// validOptions matches the option lists that sshd(8) accepts.
var validOptions = regexp.MustCompile(`(?i)^(?:(?:restrict|cert-authority|(?:no-)?(?:(?:port|agent|x11)-forwarding|pty|user-rc|(?:touch|verify)-required)|` +
	`(?:command|environment|expiry-time|from|permitlisten|permitopen|principals|tunnel)="(?:[^"\\]|\\+[^\\])*")(?:,|$))*$`)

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
