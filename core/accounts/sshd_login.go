package accounts

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// CheckLogin returns an error if sshd's login policy may reject a user who has a valid key.
// The groups include the primary one. An AllowUsers entry for some source hosts is sufficient.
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

// candidates returns the values that a keyword can have for a user, depending on the
// connection. Values in Match blocks replace the global ones. An unparsable value is nil.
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

// CheckAccount returns an error if sshd rejects a user because of what shadow(5) says.
func (c SSHDConfig) CheckAccount(user string, password Password, now time.Time) error {
	switch {
	case password.Expired(now):
		return fmt.Errorf("the account %s has expired, so it cannot log in: run usermod -e '' %[1]s", user)
	case password.Locked && c.RejectsLocked():
		return fmt.Errorf("sshd rejects the locked account %s, because UsePAM is off: run usermod -p '*' %[1]s", user)
	}

	return nil
}

// RejectsLocked reports whether users with a locked password cannot log in with a key either.
func (c SSHDConfig) RejectsLocked() bool {
	return len(c.settings) > 0 && !strings.EqualFold(cmp.Or(c.Values("UsePAM")...), "yes")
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

	return is("PasswordAuthentication", "yes", "yes") && is("AuthenticationMethods", "any", "any")
}

// DependsOnConnection reports whether a Match block for a user has criteria such as Address.
func (c SSHDConfig) DependsOnConnection(user string) bool {
	return slices.ContainsFunc(c.settings, func(s sshdSetting) bool {
		possibly, certainly := s.applies(user)
		return possibly && !certainly
	})
}
