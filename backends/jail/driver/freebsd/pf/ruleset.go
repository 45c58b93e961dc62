package pf

import (
	"regexp"
	"slices"
	"strings"
)

// A Ruleset is the operator's, as pfctl prints it.
type Ruleset struct {
	Translation string // pfctl -s nat
	Filter      string // pfctl -s rules
	Interfaces  string // pfctl -v -s Interfaces
}

// Remedy returns what an operator must do so that the Anchor judges all traffic of jails, or "".
func (r Ruleset) Remedy() string {
	const (
		reload    = " /etc/pf.conf, and run service pf reload: "
		reference = `anchor "` + Anchor + `"`
	)

	var absent []string

	lines := strings.Split(r.Translation+"\n"+r.Filter, "\n")
	for _, line := range []string{"nat-" + reference, "rdr-" + reference, reference} {
		if !slices.Contains(lines, line+" all") {
			absent = append(absent, line)
		}
	}

	if len(absent) > 0 {
		return "add to" + reload + strings.Join(absent, "; ")
	}

	if slices.ContainsFunc(lines[:slices.Index(lines, reference+" all")], mayPassForGood) {
		return "a quick rule or another anchor comes first; also put above all filter rules of" + reload + reference
	}

	if overridesPasses(lines) {
		return "add below the default block of" + reload + reference + " inet"
	}

	for line := range strings.Lines(r.Interfaces) {
		if name, isSkipped := strings.CutSuffix(strings.TrimSpace(line), " (skip)"); isSkipped && carriesJails(name) {
			return "remove from" + reload + "set skip on " + name
		}
	}

	return ""
}

// overridesPasses reports whether a default block follows the last reference to the Anchor.
func overridesPasses(rules []string) (overrides bool) {
	defaultBlock := regexp.MustCompile(`^block( drop| return| in| log)* all$`)

	for _, rule := range rules {
		overrides = (overrides || defaultBlock.MatchString(rule)) && !strings.HasPrefix(rule, `anchor "`+Anchor+`"`)
	}

	return overrides
}

func mayPassForGood(rule string) bool {
	isQuickPass := strings.HasPrefix(rule, "pass ") && strings.Contains(rule, " quick ")

	return (isQuickPass || strings.HasPrefix(rule, "anchor ")) && !strings.Contains(rule, " on lo0 ")
}

// carriesJails takes the name of an interface or a group.
func carriesJails(name string) bool {
	return strings.HasPrefix(name, Group) || name == "bridge" || name == "epair"
}
