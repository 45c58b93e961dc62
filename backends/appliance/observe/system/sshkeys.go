package system

import (
	"context"
	"fmt"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/drift"
)

// keyPolicy describes how sshd finds authorized keys.
type keyPolicy struct {
	config    accounts.SSHDConfig
	passwords map[string]accounts.Password
	trust     access.FileTrust
	problem   *drift.Unknown // set if the files do not determine which keys are accepted
}

// loadKeyPolicy reads the files.
func loadKeyPolicy(h observe.Inspector) keyPolicy {
	config, err := accounts.LoadSSHDConfig(h.Files)

	p := keyPolicy{config: config, trust: access.NewFileTrust(h.Files, config)}
	p.passwords, _ = accounts.LoadPasswords(h.Files) // only root may read them

	if err != nil {
		p.problem = observe.ReadError(h.DisplayPath(accounts.SSHDConfigFile), err)
	}

	return p
}

// readKeyPolicy also checks that the configuration is valid and in effect.
func readKeyPolicy(ctx context.Context, h observe.Inspector) keyPolicy {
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
func checkRunningSSHD(ctx context.Context, h observe.Inspector, config accounts.SSHDConfig) *drift.Unknown {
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

// authorizedKeys reads the keys that sshd accepts for a user, with their options.
func (p keyPolicy) authorizedKeys(h observe.Inspector, user access.Account) observe.Reading {
	r := observe.Found(nil, "", "users", user.Name, "authorized_keys")
	var keys, sources []string
	files, err := p.config.KeyFiles(user.Name, user.Home, user.UID)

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

	r.Unlisted = keys == nil && user.Name != "root"

	// An unknown field blocks writes, which must not prevent revoking a denied user's keys.
	revoked := h.Spec.Get(r.Path...) != nil && len(h.Spec.Strings(r.Path...)) == 0
	if err == nil && keys != nil && !revoked {
		err = p.config.CheckLogin(user.Name, user.UID, user.AllGroups())

		if password, known := p.passwords[user.Name]; known && err == nil {
			err = p.config.CheckAccount(user.Name, password, h.Now())
		}
	}

	switch {
	case p.problem != nil:
		r.Value = *p.problem
	case err != nil:
		r.Value = *observe.Unknownf(drift.Unsupported, "%v", err)
	case p.config.HasKeysCommand(user.Name):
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

// rejects returns why sshd ignores a key file, or "".
func (p keyPolicy) rejects(h observe.Inspector, user access.Account, file string) string {
	cause := p.trust.Distrusts(user, file)

	switch {
	case cause == nil:
		return ""
	case cause.Err != nil:
		return observe.ReadError(h.DisplayPath(cause.Path), cause.Err).Reason
	}

	return fmt.Sprintf("%s has mode %04o and owner %d", h.DisplayPath(cause.Path), cause.Info.Mode().Perm(), cause.Info.UID)
}
