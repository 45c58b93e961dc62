package appliance

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A row defines one field of the spec.
type row struct {
	path    document.Path
	kind    kind
	reasons []reason
}

// field returns a row. The path has dots between its keys.
func field(path string, k kind, reasons ...reason) row {
	return row{path: strings.Split(path, "."), kind: k, reasons: reasons}
}

// A reason explains why a field is not compared.
type reason struct {
	// why returns the reason, or "" if the field is compared with this document.
	why func(*Spec) string
	// withheld removes the values from all output.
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

// ifReference skips a field whose value is a secret reference.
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

// whileOff skips the settings of a disabled feature.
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

// unlessRole skips a field unless the database server is declared with that role.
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

// onPair skips fields that change when a pair of nodes fails over.
func onPair() reason {
	return reason{why: func(s *Spec) string {
		if v := s.Get("appliance", "vip"); v == nil || v.IsNull() {
			return ""
		}
		return "on a pair (appliance.vip) it depends on the node that has the shared address, which this version of keel does not read"
	}}
}

// A Field describes how keel diff compares and displays one field of an instance spec, such as instance.hostname.
type Field struct {
	// Path is the row's pattern, such as users.*.shell.
	Path string
	// Reason explains why they are not compared, or is empty.
	Reason string
	// Withhold removes the values from all output.
	Withhold bool
	kind     kind
}

// Field returns the rules for comparing the field at a path. The reason may depend on the document.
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

// Display returns a value without the parts that may be secret.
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

// Comparable normalizes a value for comparison: names in lower case, canonical addresses,
// sorted sets, and nil for an empty list.
func (f Field) Comparable(value any) any { return f.kind.comparable(value) }

// A node is a key in the schema tree.
type node struct {
	row
	names    []string // in canonical order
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

// get returns the node for a key, or nil, also if n is nil.
func (n *node) get(name string) *node {
	if n == nil {
		return nil
	}

	if next := n.children[name]; next != nil {
		return next
	}

	return n.children["*"]
}

// find returns the longest row for a path, or the first that shows everything below it as
// one line.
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
