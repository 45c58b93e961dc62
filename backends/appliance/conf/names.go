package conf

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// names maps the logical names in the iface lines of interfaces(5) to physical interfaces. The two names are usually
// equal. An exception is "auto eth0=home", which configures eth0 with the stanza "iface home".
type names struct {
	of       map[string][]string // the physical interfaces that use each logical name
	start    map[string]string   // when each physical interface is brought up, as in Interface.Start
	problems []Interface
}

func readNames(stanzas []Stanza) names {
	n := names{of: map[string][]string{}, start: map[string]string{"lo": "auto"}}
	logical := logicalNames(stanzas)
	elsewhere := map[string]bool{} // interfaces that use a stanza with a different name

	for _, s := range stanzas {
		class, isAllow := strings.CutPrefix(s.Words[0], "allow-")
		if !isAllow && s.Words[0] != "auto" {
			continue
		}

		for _, word := range s.Words[1:] {
			name, to, renamed := strings.Cut(word, "=")
			isPattern := strings.Contains(name, "/")

			switch {
			case isPattern && renamed:
				problem := fmt.Sprintf("%s: cannot tell which interfaces match %q, "+
					"because only the kernel knows their names", s.Source, name)
				n.problems = append(n.problems, Interface{Source: s.Source, Problem: problem})
				logical[to] = true
			case isPattern:
				n.match(stanzas, name, class)
			case renamed && to != name:
				n.begin(name, class)
				n.of[to] = append(n.of[to], name)
				logical[to] = true
				elsewhere[name] = true
			default:
				n.begin(name, class)
			}
		}
	}

	n.addOwnStanzas(stanzas, logical, elsewhere)
	n.dropMapped(stanzas)

	return n
}

// logicalNames returns the stanza names that need not be physical interfaces: the names that a mapping can choose, and
// the names that other stanzas inherit from.
func logicalNames(stanzas []Stanza) map[string]bool {
	logical := map[string]bool{}
	for _, s := range stanzas {
		for _, option := range s.Options {
			if s.Words[0] == "mapping" && option[0] == "map" {
				logical[option[len(option)-1]] = true
			}
		}

		if n := len(s.Words); n > 2 && s.Words[n-2] == "inherits" {
			logical[s.Words[n-1]] = true
		}
	}

	return logical
}

// addOwnStanzas records the usual case in interfaces(5), in which "iface eth0" configures the
// device eth0. It skips lo, and the devices in elsewhere, which use another stanza, as in "auto
// eth0=home". It skips the names in logical, which need not be devices, unless an auto or allow-
// line lists them.
func (n *names) addOwnStanzas(stanzas []Stanza, logical, elsewhere map[string]bool) {
	for _, s := range stanzas {
		if s.Words[0] != "iface" || len(s.Words) < 2 {
			continue
		}

		name := s.Words[1]
		if name == "lo" || elsewhere[name] || slices.Contains(n.of[name], name) {
			continue
		}

		if !logical[name] || n.start[name] != "" {
			n.of[name] = append(n.of[name], name)
		}
	}
}

// begin records when ifupdown brings up the named interface: class is "auto" for at boot, or
// another word such as "hotplug". If begin is called repeatedly for one interface, auto wins, and
// otherwise the first call does.
func (n *names) begin(name, class string) {
	if class == "auto" || class == "" {
		n.start[name] = "auto"
	} else if n.start[name] == "" {
		n.start[name] = class
	}
}

// match handles a pattern in a line of interfaces(5) such as "auto /eth*". It records class, here
// "auto", as the way in which each matching interface in stanzas is brought up. A pattern that
// tests something other than the name, such as mac/…, matches nothing.
func (n *names) match(stanzas []Stanza, pattern, class string) {
	pattern, ok := strings.CutPrefix(pattern, "/")
	pattern, _, _ = strings.Cut(pattern, "/")
	for _, s := range stanzas {
		isInterface := s.Words[0] == "iface" && len(s.Words) > 1
		if ok && isInterface && globMatch(pattern, s.Words[1]) {
			n.begin(s.Words[1], class)
		}
	}
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func globMatch(pattern, name string) bool {
	ok, err := path.Match(pattern, name)
	return ok && err == nil
}

// dropMapped removes the interfaces whose stanza is chosen by a mapping script, and records a problem for each. Keel
// does not run the script, so the configuration of these interfaces is unknown.
func (n *names) dropMapped(stanzas []Stanza) {
	done := map[string]bool{}
	for _, s := range stanzas {
		if s.Words[0] != "mapping" {
			continue
		}

		mapped := func(name string) bool {
			return slices.ContainsFunc(s.Words[1:], func(pattern string) bool {
				return globMatch(pattern, name)
			})
		}

		add := func(name string) {
			if !mapped(name) || done[name] || name == "lo" {
				return
			}

			done[name] = true
			problem := fmt.Sprintf(
				"%s: a mapping script chooses the stanza of %s, and keel does not run such scripts", s.Source, name)
			n.problems = append(n.problems, Interface{Name: name, Source: s.Source, Problem: problem})
		}

		for _, name := range sortedKeys(n.start) {
			add(name)
		}

		for _, logical := range sortedKeys(n.of) {
			for _, name := range n.of[logical] {
				add(name)
			}

			n.of[logical] = slices.DeleteFunc(n.of[logical], mapped)
		}
	}
}
