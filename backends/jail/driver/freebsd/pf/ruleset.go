package pf

import (
	"fmt"
	"slices"
	"strings"
)

// A Ruleset is the host's own pf configuration, as pfctl prints it. Keel reads it to find rules that would block jails.
type Ruleset struct {
	Translation string // pfctl -s nat
	Filter      string // pfctl -s rules
	Interfaces  string // pfctl -v -s Interfaces
}

// Remedy returns what an operator must change so that the Anchor filters all traffic of jails. It returns "" if the
// ruleset needs no change.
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

// Obstacle looks for a rule of the operator that blocks traffic of jails, probably by accident. It returns an
// explanation, or "" if it finds no such rule. The result closesPorts is true if the rule certainly blocks the
// published ports.
func (r Ruleset) Obstacle() (explanation string, closesPorts bool) {
	var mayPassPorts, passesJails bool

	for rule := range strings.Lines(r.Filter) {
		rule = strings.TrimSpace(rule)
		words := wordsOf(rule)
		isQuick := slices.Contains(words, "quick")

		switch {
		case replacesTag(words):
			return fmt.Sprintf("the pf rule '%s' closes published ports to the clients that it matches: "+
				"add ! tagged %s to the rule", rule, Anchor), false

		case isQuick && isDefaultBlock(words) && !passesJails:
			return fmt.Sprintf("the pf rule '%s' also blocks jails: remove quick, and make it the first filter rule", rule),
				!mayPassPorts

		case isQuick && words[0] == "pass":
			passesJails = passesJails || strings.Contains(rule, " on "+Group)
			mayPassPorts = mayPassPorts || (!slices.Contains(words, "lo0") && !slices.Contains(words, "ssh"))
		}
	}

	return "", false
}

// wordsOf splits a rule into words, and omits quoted text such as labels. The result has at least one element.
func wordsOf(rule string) (words []string) {
	for i, part := range strings.Split(rule, `"`) {
		if i%2 == 0 {
			words = append(words, strings.Split(part, " ")...)
		}
	}

	return words
}

// replacesTag reports whether an operator's pf rule, split into words, could overwrite the tag that
// Keel puts on packets for published ports. A packet has only one tag, and without Keel's tag it
// does not get through to the jail.
func replacesTag(words []string) bool {
	missesThem := func(word string) bool { return word == "out" || word == "inet6" || word == "tagged" || word == Anchor }

	return slices.Contains(words, "tag") && !slices.ContainsFunc(words, missesThem)
}

// isDefaultBlock reports whether a rule blocks all of IPv4 in at least one direction.
func isDefaultBlock(words []string) bool {
	narrows := func(word string) bool {
		return slices.Contains([]string{"on", "inet6", "proto", "tagged", "fragment", "flags", "user", "group", "tos"}, word)
	}

	return words[0] == "block" && slices.Contains(words, "all") && !slices.ContainsFunc(words, narrows)
}

// overridesPasses reports whether the host's pf rules have a block-all rule after Keel's anchor. In
// pf the last matching rule wins, so that rule would block the traffic that Keel allows. Rules with
// the keyword "quick" are not considered here.
func overridesPasses(rules []string) (overrides bool) {
	for _, rule := range rules {
		words := wordsOf(rule)
		blocks := isDefaultBlock(words) && !slices.Contains(words, "quick")

		overrides = (overrides || blocks) && !strings.HasPrefix(rule, `anchor "`+Anchor+`"`)
	}

	return overrides
}

// mayPassForGood reports whether a rule could pass a jail's packet so that pf evaluates no later rules.
func mayPassForGood(rule string) bool {
	isQuickPass := strings.HasPrefix(rule, "pass ") && strings.Contains(rule, " quick ")
	isLoopback := strings.Contains(rule, " on lo0 ") || strings.Contains(rule, " on lo ")

	return (isQuickPass || strings.HasPrefix(rule, "anchor ")) && !isLoopback
}

// carriesJails reports whether the interface or interface group with this name carries traffic of jails.
func carriesJails(name string) bool {
	return strings.HasPrefix(name, Group) || name == "bridge" || name == "epair"
}
