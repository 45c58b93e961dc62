package appliance

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A row defines one field of an appliance's spec: its path, its type, and when keel diff skips it.
type row struct {
	path    document.Path
	kind    kind
	reasons []reason
}

// field returns a row for the table of all spec fields (see the function table). The keys in the path are separated by
// dots, as in users.*.shell.
func field(path string, k kind, reasons ...reason) row {
	return row{path: strings.Split(path, "."), kind: k, reasons: reasons}
}

// A reason explains why keel diff does not compare a field with the host.
type reason struct {
	// why returns the explanation, or "" if the reason does not apply to the given spec.
	why func(*Spec) string
	// withheld removes the field's values from all output.
	withheld bool
	// collapsed shows everything below a mapping as one line.
	collapsed bool
}

func because(text string) reason {
	return reason{why: func(*Spec) string { return text }}
}

func (r reason) withhold() reason {
	r.withheld = true
	return r
}

func (r reason) collapse() reason {
	r.collapsed = true
	return r
}

// ifReference returns a rule that makes keel diff skip a field if the value at path refers to a
// secret, as {file: PATH} does.
func ifReference(path ...string) reason {
	return reason{
		collapsed: true,
		why: func(s *Spec) string {
			if v := s.Get(path...); v != nil && v.Kind == document.Mapping {
				return "secret reference"
			}
			return ""
		},
	}
}

// whileOff returns a rule that makes keel diff skip a field unless the section at the path feature
// has "enabled: true".
func whileOff(feature ...string) reason {
	return reason{why: func(s *Spec) string {
		enabled := s.Get(append(slices.Clip(feature), "enabled")...)
		state := "enabled is false"
		switch {
		case scalar(enabled) == true:
			return ""
		case scalar(enabled) == nil:
			state = "enabled is not declared"
		}

		return strings.Join(feature, ".") + " is off in the spec (" + state +
			"), so what it governs is not compared; it takes effect when enabled becomes true"
	}}
}

// unlessRole returns a rule that makes keel diff skip a field unless database.server.role is the
// given role.
func unlessRole(role string) reason {
	return reason{why: func(s *Spec) string {
		declared, _ := scalar(s.Get("database", "server", "role")).(string)
		if declared == role {
			return ""
		}

		return "the declared role is " + declared +
			", so this field describes nothing; it is compared when the role is " + role
	}}
}

// onPair returns a rule that makes keel diff skip a field if the appliance is one of a failover
// pair, which means that appliance.vip is set. Use it for fields whose values change at a failover.
func onPair() reason {
	return reason{why: func(s *Spec) string {
		if v := s.Get("appliance", "vip"); v == nil || v.IsNull() {
			return ""
		}
		return "on a pair of nodes (appliance.vip), this value depends on which node holds the shared address, " +
			"and this version of keel cannot determine that"
	}}
}

// A Field describes how keel diff compares and displays one field of an instance spec, such as instance.hostname.
type Field struct {
	// Path is the pattern in the field table that matches the field, such as users.*.shell.
	Path string
	// Reason explains why the field is not compared. It is empty if the field is compared.
	Reason string
	// Withhold is set if the field's values must not appear in any output.
	Withhold bool
	kind     kind
}

// Field returns the rules for comparing the field at a path. Field.Reason may depend on other values in the spec. For
// example, tls.acme.domains is compared only if tls.acme.enabled is true.
func (s *Spec) Field(path []string) Field {
	r := s.fields.find(path)
	f := Field{Path: r.path.String(), kind: r.kind}
	for _, reason := range r.reasons {
		if why := reason.why(s); why != "" {
			f.Reason = why
		}

		f.Withhold = f.Withhold || reason.withheld
	}

	return f
}

// Display returns a value without the parts that may be secret, such as the command option of an SSH key. It ignores
// Field.Withhold, so the caller must check that field first.
func (f Field) Display(value any) any {
	list, ok := value.([]string)
	if !ok || f.kind.item == nil || f.kind.item.display == nil {
		return value
	}

	shown := make([]string, len(list))
	for i, item := range list {
		shown[i] = f.kind.item.display(item)
	}

	return shown
}

// Comparable normalizes a value, so that equivalent values compare as equal. Depending on the field, it converts names
// to lower case, writes addresses in canonical form, and sorts sets. An empty list becomes nil.
func (f Field) Comparable(value any) any { return f.kind.comparable(value) }

// A node is one key in the schema tree, which is the field table arranged by path.
type node struct {
	row
	names    []string // the keys of children, in canonical order
	children map[string]*node
}

// tree builds the schema tree from the field table.
func tree() *node {
	top := &node{}
	for _, r := range table() {
		at := top
		for i, name := range r.path {
			next := at.children[name]
			if next == nil {
				next = &node{row: row{path: r.path[:i+1]}}

				if at.children == nil {
					at.children = map[string]*node{}
				}

				at.names = append(at.names, name)
				at.children[name] = next
			}

			at = next
		}

		at.row = r
	}

	return top
}

// get returns the schema of the key name below n, falling back to the wildcard "*". It returns nil
// if neither exists, or if n is nil.
func (n *node) get(name string) *node {
	if n == nil {
		return nil
	}

	if next := n.children[name]; next != nil {
		return next
	}

	return n.children["*"]
}

// find returns the definition of the spec field at path, or of its closest known parent. For a
// field in a section that keel diff shows as one line, such as secrets.db_password, it returns the
// definition of that section.
func (n *node) find(path []string) row {
	for _, name := range path {
		next := n.get(name)
		if next == nil || n.collapsed() {
			break
		}

		n = next
	}

	return n.row
}

func (r row) collapsed() bool {
	return slices.ContainsFunc(r.reasons, func(why reason) bool { return why.collapsed })
}
