// Package appliance parses and validates instance specs: YAML documents with a top-level "version: 1" that describe one
// appliance.
//
// [Read] parses a document into a [Spec], and [Spec.Validate] reports all errors in the spec. [Spec.Entries] lists the
// declared values, each as an [Entry], and a [Field] says how to compare one of them with a host. The main callers are
// the packages in backends/appliance.
//
// To add a field:
//
//  1. Add a row to the table in table.go, with the field's path, its kind of value and, if the field is not always
//     compared, the reasons. Validation, comparison and the JSON Schema are derived from the row.
//  2. Describe the field in descriptions.go.
//  3. Add a document that uses the field to testdata/rules.txt, and run "go test ./backends/appliance -update" to
//     regenerate the JSON Schema.
//  4. Add a reader to the function readers in backends/appliance, unless an existing reader covers the path.
//     Until then, keel diff lists the field as not compared.
//  5. Add a host that has the setting to test/fixtures/diff.
package appliance

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// Version is the only valid value of "version".
const Version = 1

// DefaultPath is the path of the spec on an appliance.
const DefaultPath = "/etc/keel/instance.yaml"

// A Spec is a parsed instance spec: the YAML document that describes one appliance. A Spec does not change after Read
// has returned it.
type Spec struct {
	// Warnings has one message for each deprecated key that the document uses.
	Warnings []string

	root   *document.Value
	fields *node
}

// An Entry is one setting from an appliance's spec: a path, such as instance.hostname, and a scalar
// or list value. Value is nil for a section whose content keel diff does not show, such as secrets.
type Entry struct {
	// Path has one element for each key. A key may contain dots.
	Path []string
	// Value is a string, bool, int64 or float64, or a []any of these.
	Value any
}

// Sections returns the names of the top-level sections in canonical order, which is the order of the field table and of
// reports. "version" is not a section.
func Sections() []string { return tree().names[1:] }

// Read parses a spec, and replaces deprecated keys with their current names. It fails on an empty document, a duplicate
// key, an unknown tag or a top level that is not a mapping. Call Validate to find all other errors.
func Read(v *document.Value) (*Spec, error) {
	if v == nil {
		return nil, errors.New("file is empty")
	}

	root, problems := v.Merged()
	// These errors must not quote any values, which may be secrets.
	switch {
	case root.Kind != document.Mapping:
		return nil, errors.New("top level must be a mapping")
	case len(problems) > 0:
		return nil, fmt.Errorf("not valid YAML: %w", problems.Err())
	}

	s := &Spec{root: root, fields: tree()}
	s.rename(s.fields, nil, root)
	return s, nil
}

// rename replaces deprecated keys in v with their current names.
func (s *Spec) rename(n *node, path document.Path, v *document.Value) {
	for _, name := range n.names {
		sub := n.children[name]
		s.renameKey(v, path, sub.kind.deprecatedName, name)

		if next := v.Get(name); next != nil {
			s.rename(sub, path.Key(name), next)
		}
	}
}

func (s *Spec) renameKey(v *document.Value, path document.Path, old, name string) {
	i := slices.IndexFunc(v.Entries, func(e document.Entry) bool { return old != "" && e.Key.Text == old })
	if i < 0 {
		return
	}

	warning := fmt.Sprintf("%s is deprecated, rename it to %s", path.Key(old), path.Key(name))
	if v.Get(name) != nil {
		v.Entries = slices.Delete(v.Entries, i, i+1)
		warning += "; the spec contains both keys, so the deprecated key is ignored"
	} else {
		key := *v.Entries[i].Key
		key.Text = name
		v.Entries[i].Key = &key
	}

	s.Warnings = append(s.Warnings, warning)
}

// Get returns the value at a path, or nil if the path does not exist. On a nil Spec, Get returns nil.
func (s *Spec) Get(path ...string) *document.Value {
	if s == nil {
		return nil
	}

	v := s.root
	for _, name := range path {
		v = v.Get(name)
	}

	return v
}

// Has reports whether a value other than null or an empty mapping is declared at a path.
func (s *Spec) Has(path ...string) bool {
	v := s.Get(path...)
	return !null(v) && (v.Kind != document.Mapping || len(v.Entries) > 0)
}

// Text returns the scalar at a path as it was written, or "" if the value is missing, null or not a scalar.
func (s *Spec) Text(path ...string) string {
	if !s.Has(path...) {
		return ""
	}
	return textOf(s.Get(path...))
}

// Bool reports whether the value at a path is true.
func (s *Spec) Bool(path ...string) bool { return scalar(s.Get(path...)) == true }

// Number returns the number at a path, or fallback if the value is missing or not a number.
func (s *Spec) Number(fallback float64, path ...string) float64 {
	if n, ok := number(s.Get(path...)); ok {
		return n
	}
	return fallback
}

// Keys returns the keys of the mapping at a path, in document order.
func (s *Spec) Keys(path ...string) (keys []string) {
	if v := s.Get(path...); v != nil {
		for _, e := range v.Entries {
			keys = append(keys, e.Key.Text)
		}
	}

	return keys
}

// Strings returns the items of the list at a path.
func (s *Spec) Strings(path ...string) (items []string) {
	if v := s.Get(path...); v != nil {
		for _, item := range v.Items {
			items = append(items, item.Text)
		}
	}

	return items
}

// Entries returns the declared values in document order, without "version". The spec must be valid.
//
// If a declared mapping omits a field that has a default, the default is included. For example, a WireGuard section
// without listen_port yields an Entry with the value 51820.
func (s *Spec) Entries() []Entry {
	var list []Entry
	for _, e := range s.root.Entries {
		if e.Key.Text != "version" {
			list = s.fields.get(e.Key.Text).entries(list, document.Path{e.Key.Text}, e.Value)
		}
	}

	return list
}

// entries flattens v, the YAML value at path, into pairs of path and value, and appends them to the
// list to. n is the schema for v, or nil if v has none.
func (n *node) entries(to []Entry, path document.Path, v *document.Value) []Entry {
	switch {
	case v.IsNull() || (v.Kind == document.Mapping && len(v.Entries) == 0):
		return to
	case v.Kind == document.List && n != nil && n.kind.records:
		return n.records(to, path, v)
	case v.Kind != document.Mapping:
		return append(to, Entry{Path: path, Value: v.Plain()})
	case n != nil && n.collapsed():
		return append(to, Entry{Path: path})
	}

	first, last := n.defaults(path, v)
	to = append(to, first...)
	for _, e := range v.Entries {
		to = n.get(e.Key.Text).entries(to, path.Key(e.Key.Text), e.Value)
	}

	return append(to, last...)
}

// defaults returns the default values of the fields that the YAML mapping v omits. They are split
// for display: first goes before the values that v declares, and last goes after them.
func (n *node) defaults(path document.Path, v *document.Value) (first, last []Entry) {
	if n == nil {
		return nil, nil
	}

	list := &first
	for _, name := range n.names {
		k := n.children[name].kind
		switch {
		case k.defaultValue == nil:
			list = &last
		case null(v.Get(name)):
			*list = append(*list, Entry{Path: path.Key(name), Value: k.defaultValue})
		}
	}

	return first, last
}

// records flattens v, a YAML list of mappings, into pairs of path and value, and appends them to
// the list to. Items with an identifying key get paths such as peers.PUBLIC_KEY.endpoint. Any other
// list becomes a single Entry, with a string such as "host ::1 port 3306" for each item.
func (n *node) records(to []Entry, path document.Path, v *document.Value) []Entry {
	var items []any
	for _, item := range v.Items {
		var words []string
		for _, e := range item.Entries {
			name := e.Key.Text
			switch {
			case n.kind.key == "":
				words = append(words, name, e.Value.Text)
			case name != n.kind.key:
				itemPath := path.Key(item.Get(n.kind.key).Text)
				to = n.get("*").get(name).entries(to, itemPath.Key(name), e.Value)
			}
		}

		items = append(items, strings.Join(words, " "))
	}

	if n.kind.key == "" {
		to = append(to, Entry{Path: path, Value: items})
	}

	return to
}

// StaticAddress returns the first static address of a family, "ipv4" or "ipv6", without
// its prefix length. It returns "" if there is none.
func (s *Spec) StaticAddress(family string) string {
	for _, name := range s.Keys("network", "interfaces") {
		at := document.Path{"network", "interfaces", name, family}
		if s.Text(at.Key("method")...) == "static" {
			address, _, _ := strings.Cut(s.Text(at.Key("address")...), "/")
			return address
		}
	}

	return ""
}

// Digest returns a SHA-256 of what the spec declares, in hexadecimal. Comments and layout do not affect the digest.
func (s *Spec) Digest() string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%#v", s.root.Plain())))
}
