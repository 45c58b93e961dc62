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

// Remedy returns what an operator must do so that the Anchor filters all traffic of jails, or "".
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

// Obstacle explains how a rule of the operator keeps traffic from the jails that it was probably not written for. It
// reports whether that is certain to close their published ports.
func (r Ruleset) Obstacle() (explanation string, closesPorts bool) {
	var mayPassPorts, passesJails bool

	for rule := range strings.Lines(r.Filter) {
		rule = strings.TrimSpace(rule)
		words := wordsOf(rule)
		isQuick := slices.Contains(words, "quick")

		switch {
		case replacesTag(words):
			return fmt.Sprintf("the pf rule '%s' closes published ports to its clients: add ! tagged %s to it", rule, Anchor), false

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

// wordsOf returns at least one word of a rule, and none of its labels.
func wordsOf(rule string) (words []string) {
	for i, part := range strings.Split(rule, `"`) {
		if i%2 == 0 {
			words = append(words, strings.Split(part, " ")...)
		}
	}

	return words
}

// replacesTag reports whether a rule can tag what arrives for a published port. A packet has only one tag.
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

// overridesPasses reports whether a default block follows the last reference to the Anchor. A quick one is an Obstacle.
func overridesPasses(rules []string) (overrides bool) {
	for _, rule := range rules {
		words := wordsOf(rule)
		blocks := isDefaultBlock(words) && !slices.Contains(words, "quick")

		overrides = (overrides || blocks) && !strings.HasPrefix(rule, `anchor "`+Anchor+`"`)
	}

	return overrides
}

func mayPassForGood(rule string) bool {
	isQuickPass := strings.HasPrefix(rule, "pass ") && strings.Contains(rule, " quick ")
	isLoopback := strings.Contains(rule, " on lo0 ") || strings.Contains(rule, " on lo ")

	return (isQuickPass || strings.HasPrefix(rule, "anchor ")) && !isLoopback
}

// carriesJails takes the name of an interface or a group.
func carriesJails(name string) bool {
	return strings.HasPrefix(name, Group) || name == "bridge" || name == "epair"
}
