package accounts

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Sudoers holds those rules of sudoers(5) that let a user run every command. Other rules are left out.
type Sudoers struct {
	rules          []sudoRule
	aliases        map[string][]string // by kind and name, as in "User_Alias ADMINS"
	authenticating bool
	files          int
}

type sudoRule struct {
	who        []string
	hosts      []string
	noPassword bool
	denies     bool
}

// sudoTag matches a Tag_Spec of sudoers(5).
const sudoTag = `(?:NO)?(?:EXEC|FOLLOW|LOG_INPUT|LOG_OUTPUT|MAIL|INTERCEPT|PASSWD|SETENV)`

var (
	sudoAlias     = regexp.MustCompile(`^((?:User|Host)_Alias)\s+(\w+)\s*=(.*)$`)
	sudoAll       = regexp.MustCompile(`^([^\s=]+)\s+([^\s=]+)\s*=\s*(?:\(\s*(?:ALL|root)\b[^);]*\))?((?:\s*` + sudoTag + `\s*:)*)\s*(!?)ALL\s*(?:#.*|,.+)?$`)
	sudoInclude   = regexp.MustCompile(`^[@#]include(dir)?\s+"?([^"]+)"?$`)
	sudoNoAuth    = regexp.MustCompile(`^Defaults\s+!authenticate\b`)
	listSeparator = regexp.MustCompile(`\s*,\s*`)
)

// SudoersFile returns the path of the host's sudoers(5).
func SudoersFile(files Files) string {
	if UsesPW(files) {
		return "/usr/local/etc/sudoers"
	}

	return "/etc/sudoers"
}

// LoadSudoers reads sudoers(5) and the files that it includes. If the file is missing, nobody may use sudo.
func LoadSudoers(files DirFiles) (Sudoers, error) {
	s := Sudoers{aliases: map[string][]string{}, authenticating: true}
	err := s.load(files, SudoersFile(files))

	return s, err
}

func (s *Sudoers) load(files DirFiles, file string) error {
	const maxFiles = 4096

	text, err := files.Read(file, maxAccounts)
	s.files++

	switch {
	case host.IsMissing(err):
		return nil
	case err != nil:
		return err
	case s.files > maxFiles:
		return fmt.Errorf("%s is part of an include loop", file)
	}

	for line := range strings.Lines(strings.ReplaceAll(string(text), "\\\n", " ")) {
		line = strings.TrimSpace(line)

		include := sudoInclude.FindStringSubmatch(line)
		if include == nil {
			s.parse(line)
			continue
		}

		target := include[2]
		if !path.IsAbs(target) {
			target = path.Join(path.Dir(file), target)
		}

		load := s.load
		if include[1] == "dir" {
			load = s.loadDirectory
		}

		if err := load(files, target); err != nil {
			return err
		}
	}

	return nil
}

func (s *Sudoers) loadDirectory(files DirFiles, dir string) error {
	names, err := files.List(dir)
	if err != nil && !host.IsMissing(err) {
		return err
	}

	for _, name := range names {
		if strings.Contains(name, ".") || strings.HasSuffix(name, "~") { // sudo skips these names too
			continue
		}

		if err := s.load(files, path.Join(dir, name)); err != nil {
			return err
		}
	}

	return nil
}

func (s *Sudoers) parse(line string) {
	if strings.HasPrefix(line, "#") {
		return
	}

	line = listSeparator.ReplaceAllString(line, ",")
	alias := sudoAlias.FindStringSubmatch(line)
	rule := sudoAll.FindStringSubmatch(line)

	switch {
	case alias != nil:
		s.aliases[alias[1]+" "+alias[2]] = strings.Split(strings.TrimSpace(alias[3]), ",")
	case rule != nil:
		s.rules = append(s.rules, sudoRule{
			who:        strings.Split(rule[1], ","),
			hosts:      strings.Split(rule[2], ","),
			noPassword: strings.Contains(rule[3], "NOPASSWD"),
			denies:     rule[4] == "!",
		})
	case sudoNoAuth.MatchString(line):
		s.authenticating = false
	}
}

// Allows reports whether a user may run every command as root on the host of that name, and whether
// sudo then asks for the user's password. The groups include the primary one.
func (s Sudoers) Allows(user string, groups []string, hostname string) (allowed, needsPassword bool) {
	short, _, _ := strings.Cut(strings.ToLower(hostname), ".")

	isHost := func(item string) bool {
		label, _, _ := strings.Cut(strings.ToLower(item), ".")
		matches, _ := path.Match(label, short)

		return matches
	}

	for _, rule := range slices.Backward(s.rules) { // the last match wins
		if s.isFor(rule, user, groups) && s.lists(rule.hosts, "Host_Alias", isHost) {
			return !rule.denies, s.authenticating && !rule.noPassword
		}
	}

	return false, false
}

// MayAllow reports whether a rule lets the user run every command as root on some host. Unlike Allows, it ignores the
// rule's hosts, because a rule can name this host by an address or a netgroup.
func (s Sudoers) MayAllow(user string, groups []string) bool {
	return slices.ContainsFunc(s.rules, func(rule sudoRule) bool { return !rule.denies && s.isFor(rule, user, groups) })
}

func (s Sudoers) isFor(rule sudoRule, user string, groups []string) bool {
	return s.lists(rule.who, "User_Alias", func(item string) bool {
		group, isGroup := strings.CutPrefix(item, "%")
		isMember := isGroup && slices.Contains(groups, group)

		return item == user || isMember
	})
}

// lists reports whether a sudoers list includes a certain user or host. The callback says whether a single item names
// that user or host. Aliases of the given kind are expanded. The last matching item decides, and a negated item
// excludes.
func (s Sudoers) lists(items []string, aliasKind string, matches func(item string) bool) bool {
	// Each alias is expanded once, which ends a cycle. An alias that contains a match ends the search anyway.
	expanded := map[string]bool{}

	var search func(items []string) (listed, found bool)

	search = func(items []string) (listed, found bool) {
		for _, item := range slices.Backward(items) {
			item, negated := strings.CutPrefix(item, "!")
			if item == "ALL" || matches(item) {
				return !negated, true
			}

			if expanded[item] {
				continue
			}

			expanded[item] = true
			if listed, found := search(s.aliases[aliasKind+" "+item]); found {
				return listed != negated, true
			}
		}

		return false, false
	}

	listed, _ := search(items)

	return listed
}
