package accounts

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// CheckLogin returns an error if sshd's login policy may reject a user who has a valid key. The groups must include the
// primary group. An AllowUsers entry that admits the user only from some hosts, such as alice@10.*, is sufficient.
func (c SSHDConfig) CheckLogin(user string, uid int, groups []string) error {
	listsUser := func(patterns []string) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			if at := strings.LastIndexByte(pattern, '@'); at >= 0 {
				pattern = pattern[:at]
			}
			return matchesAny(pattern, user)
		})
	}

	listsGroup := func(patterns []string) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			return matchesAny(pattern, groups...)
		})
	}

	forbidsRoot := func(args []string) bool {
		return uid == 0 && strings.EqualFold(args[0], "no")
	}

	excludesKeys := func(args []string) bool {
		return args[0] != "any" && !matchesAny("*publickey*", args...)
	}

	rules := []struct {
		keyword    string
		cumulative bool
		rejects    func(args []string) bool
	}{
		{"DenyUsers", true, listsUser},
		{"AllowUsers", true, func(args []string) bool { return !listsUser(args) }},
		{"DenyGroups", true, listsGroup},
		{"AllowGroups", true, func(args []string) bool { return !listsGroup(args) }},
		{"PermitRootLogin", false, forbidsRoot},
		{"AuthenticationMethods", false, excludesKeys},
	}
	for _, rule := range rules {
		for _, args := range c.candidates(user, rule.keyword, rule.cumulative) {
			if len(args) == 0 || rule.rejects(args) {
				return fmt.Errorf(
					"sshd's %s may prevent %s from logging in with a key: check it with sshd -T -C user=%[2]s",
					rule.keyword, user)
			}
		}
	}

	return nil
}

// candidates returns every value that an sshd_config keyword can have for user. There may be
// several, because a Match block can depend on the client's address. A value that cannot be parsed
// is nil.
//
// Set cumulative for a keyword whose repeated lines add up, such as AllowUsers. Otherwise the first
// line wins.
func (c SSHDConfig) candidates(user, keyword string, cumulative bool) (values [][]string) {
	var global, matched []string

	add := func(list *[]string, args []string) {
		if cumulative || *list == nil {
			*list = append(*list, args...)
		}
	}

	for _, s := range c.settings {
		possibly, certainly := s.applies(user)
		if !possibly || !strings.EqualFold(s.name, keyword) {
			continue
		}

		switch {
		case !certainly || s.args == nil:
			values = append(values, s.args)
		case s.match == nil:
			add(&global, s.args)
		default:
			add(&matched, s.args)
		}
	}

	switch {
	case matched != nil:
		return append(values, matched)
	case global != nil:
		return append(values, global)
	}

	return values
}

// matchesAny reports whether a name matches an sshd pattern, in which only * and ? are special.
func matchesAny(pattern string, names ...string) bool {
	pattern = strings.NewReplacer(`\`, `\\`, `[`, `\[`).Replace(pattern)
	return slices.ContainsFunc(names, func(name string) bool {
		ok, _ := path.Match(pattern, name)
		return ok
	})
}

// matchesList is like matchesAny for a comma-separated list of patterns. If a negated pattern matches, the whole list
// does not. See PATTERNS in ssh_config(5).
func matchesList(list string, names ...string) (matches bool) {
	for pattern := range strings.SplitSeq(list, ",") {
		pattern, negated := strings.CutPrefix(pattern, "!")
		if !matchesAny(pattern, names...) {
			continue
		}

		if negated {
			return false
		}

		matches = true
	}

	return matches
}

// CheckAccount returns an error if sshd rejects a user because the account has expired or is locked.
func (c SSHDConfig) CheckAccount(user string, password Password, now time.Time) error {
	switch {
	case c.isFreeBSD && password.Locked:
		return fmt.Errorf("the account %s is locked, so it cannot log in: run pw unlock %[1]s", user)
	case c.isFreeBSD && password.Expired(now):
		return fmt.Errorf("the account %s has expired, so it cannot log in: run pw usermod %[1]s -e 0", user)
	case password.Expired(now):
		return fmt.Errorf("the account %s has expired, so it cannot log in: run usermod -e '' %[1]s", user)
	case password.Locked && c.RejectsLocked():
		return fmt.Errorf("sshd rejects the locked account %s, because UsePAM is off: run usermod -p '*' %[1]s", user)
	}

	return nil
}

// RejectsLocked reports whether locking a user's password with usermod also makes sshd refuse the user's keys.
func (c SSHDConfig) RejectsLocked() bool {
	return !c.isFreeBSD && len(c.settings) > 0 && !strings.EqualFold(cmp.Or(c.Values("UsePAM")...), "yes")
}

// AcceptsPassword reports whether a user can certainly log in with a password alone.
func (c SSHDConfig) AcceptsPassword(user string, uid int) bool {
	is := func(keyword, fallback, want string) bool {
		value, err := c.effective(user, keyword, fallback)
		return err == nil && strings.EqualFold(value[0], want)
	}

	if uid == 0 && !is("PermitRootLogin", "prohibit-password", "yes") {
		return false
	}

	isInteractive := is("KbdInteractiveAuthentication", "yes", "yes") && is("ChallengeResponseAuthentication", "yes", "yes")
	throughPAM := c.isFreeBSD && isInteractive && is("UsePAM", "yes", "yes")

	return (throughPAM || is("PasswordAuthentication", "yes", "yes")) && is("AuthenticationMethods", "any", "any")
}

// DependsOnConnection reports whether a Match block for a user has criteria such as Address.
func (c SSHDConfig) DependsOnConnection(user string) bool {
	return slices.ContainsFunc(c.settings, func(s sshdSetting) bool {
		possibly, certainly := s.applies(user)
		return possibly && !certainly
	})
}

// ForGroups returns the configuration as it applies to a member of exactly these groups. It evaluates each Match Group
// criterion, and drops the settings whose criterion does not match.
func (c SSHDConfig) ForGroups(groups []string) SSHDConfig {
	all := c.settings
	c.settings = nil

	for _, s := range all {
		if decided, applies := s.forGroups(groups); applies {
			c.settings = append(c.settings, decided)
		}
	}

	return c
}

// forGroups evaluates the Match Group conditions of a setting for a member of the given groups. It returns false if one
// of them does not match. Otherwise it returns the setting with those conditions replaced by "all", which always
// matches.
func (s sshdSetting) forGroups(groups []string) (sshdSetting, bool) {
	s.match = slices.Clone(s.match)

	for i := 0; i+1 < len(s.match); i++ {
		criterion := strings.ToLower(s.match[i])
		if criterion == "all" {
			continue
		}

		i++ // advance to the argument of the criterion
		if criterion != "group" {
			continue
		}
		if !matchesList(s.match[i], groups...) {
			return s, false
		}

		s.match[i-1] = "all"
		s.match[i] = "all"
	}

	return s, true
}

// Confines reports whether sshd's ForceCommand or ChrootDirectory possibly, or certainly, keeps
// user from getting a shell on the host. For example, "ForceCommand internal-sftp" certainly does.
// An unknown script only possibly does, because the script may start a shell.
func (c SSHDConfig) Confines(user string) (possibly, certainly bool) {
	command, commandErr := c.effective(user, "ForceCommand", "none")
	root, rootErr := c.effective(user, "ChrootDirectory", "none")

	if commandErr != nil || rootErr != nil {
		return true, false
	}

	program := cmp.Or(command...)
	certainly = cmp.Or(root...) != "none" || program == "internal-sftp" || !IsShell(program)

	return certainly || program != "none", certainly
}

// IsShell reports whether a login shell may let a user run commands. It returns false only for known programs such as
// nologin and git-shell.
func IsShell(program string) bool {
	notShells := []string{"nologin", "false", "true", "sync", "git-shell", "sftp-server"}
	return !slices.Contains(notShells, path.Base(program))
}

// AcceptsKeyAlone reports whether a user certainly needs no second factor besides a key.
func (c SSHDConfig) AcceptsKeyAlone(user string) bool {
	lists, err := c.effective(user, "AuthenticationMethods", "any")
	if err != nil {
		return false
	}

	return slices.Contains(lists, "any") || slices.Contains(lists, "publickey")
}
