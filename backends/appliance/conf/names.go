package conf

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// names maps the logical names in iface lines to physical interfaces.
type names struct {
	of       map[string][]string // interfaces by logical name
	start    map[string]string   // class by interface: auto, hotplug
	problems []Interface
}

func readNames(stanzas []Stanza) names {
	n := names{of: map[string][]string{}, start: map[string]string{"lo": "auto"}}
	logical := logicalNames(stanzas)
	elsewhere := map[string]bool{} // interfaces with a stanza of another name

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
				problem := fmt.Sprintf("%s: which interfaces %q stands for is known only to the kernel", s.Source, name)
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

// logicalNames returns the names that a mapping chooses from or that a stanza inherits.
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

// addOwnStanzas gives each interface the stanza of its own name, unless it uses another one.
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

// begin records that an interface is brought up. Booting takes precedence.
func (n *names) begin(name, class string) {
	if class == "auto" || class == "" {
		n.start[name] = "auto"
	} else if n.start[name] == "" {
		n.start[name] = class
	}
}

// match applies a pattern such as /eth* to the interfaces that have a stanza. Patterns
// with a variable, such as mac/…, match none of them.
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

// dropMapped replaces the interfaces whose stanza a script chooses by a problem.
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
			problem := fmt.Sprintf("%s: a mapping script chooses the stanza of %s, and was not run", s.Source, name)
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
