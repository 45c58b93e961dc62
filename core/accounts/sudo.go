package accounts

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// Sudoers holds the rules of sudoers(5) that allow every command.
type Sudoers struct {
	rules          []sudoRule
	aliases        map[string][]string
	authenticating bool
}

type sudoRule struct {
	who        []string
	noPassword bool
}

var (
	sudoAlias     = regexp.MustCompile(`^User_Alias\s+(\w+)\s*=(.*)$`)
	sudoAll       = regexp.MustCompile(`^([^=]+?)\s+[^\s=]+\s*=\s*(?:\(\s*(?:ALL|root)\b[^)]*\))?((?:\s*[A-Z_]+\s*:)*)\s*ALL\s*(?:#.*)?$`)
	sudoNoAuth    = regexp.MustCompile(`^Defaults\s+!authenticate\b`)
	listSeparator = regexp.MustCompile(`\s*,\s*`)
)

// LoadSudoers reads /etc/sudoers and /etc/sudoers.d. Without them, nobody may use sudo.
func LoadSudoers(files DirFiles) (Sudoers, error) {
	const dir = "/etc/sudoers.d"

	s := Sudoers{aliases: map[string][]string{}, authenticating: true}

	names, err := files.List(dir)
	if err != nil && !host.IsMissing(err) {
		return s, err
	}

	paths := []string{"/etc/sudoers"}
	for _, name := range names {
		if !strings.Contains(name, ".") && !strings.HasSuffix(name, "~") { // as @includedir selects them
			paths = append(paths, path.Join(dir, name))
		}
	}

	for _, name := range paths {
		text, err := files.Read(name, maxAccounts)
		if err != nil && !host.IsMissing(err) {
			return s, err
		}

		s.parse(string(text))
	}

	return s, nil
}

func (s *Sudoers) parse(text string) {
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") {
			continue
		}

		match := sudoAlias.FindStringSubmatch(line)
		if match != nil {
			s.aliases[match[1]] = listSeparator.Split(strings.TrimSpace(match[2]), -1)
		} else if match := sudoAll.FindStringSubmatch(line); match != nil {
			rule := sudoRule{who: listSeparator.Split(match[1], -1), noPassword: strings.Contains(match[2], "NOPASSWD")}
			s.rules = append(s.rules, rule)
		} else if sudoNoAuth.MatchString(line) {
			s.authenticating = false
		}
	}
}

// Allows reports whether a user may run every command as root, and whether sudo then asks for
// the user's password. The groups include the primary one.
func (s Sudoers) Allows(user string, groups []string) (allowed, needsPassword bool) {
	for _, rule := range slices.Backward(s.rules) { // the last match wins
		if s.lists(rule.who, user, groups) {
			return true, s.authenticating && !rule.noPassword
		}
	}

	return false, false
}

func (s Sudoers) lists(who []string, user string, groups []string) bool {
	names := func(item string) bool {
		group, isGroup := strings.CutPrefix(item, "%")
		isMember := isGroup && slices.Contains(groups, group)

		return item == user || item == "ALL" || isMember
	}

	listed := false
	for _, item := range who {
		item, negated := strings.CutPrefix(item, "!")
		if names(item) || slices.ContainsFunc(s.aliases[item], names) {
			listed = !negated
		}
	}

	return listed
}
