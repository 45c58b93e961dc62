package appliance

import (
	"fmt"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// Validate returns all problems of the document, each with its position. It does not
// access a machine or the files of secrets. No problem contains a URL or a secret.
func (s *Spec) Validate() document.Problems {
	c := &checker{spec: s}
	c.mapping(s.fields, nil, s.root)
	c.conflicts()
	return c.problems
}

// ValidateFiles returns the problems of the files with secrets that a valid document
// refers to. check returns what is wrong with a file.
func (s *Spec) ValidateFiles(check func(path document.Path, file string) error) document.Problems {
	c := &checker{spec: s, file: check}
	c.mapping(s.fields, nil, s.root)
	at := document.Path{"network", "overlay", "wireguard"}
	if c.has(at...) && !c.has(at.Key("private_key")...) {
		file := "/etc/wireguard/" + c.device() + ".key"
		if err := check(at.Key("private_key"), file); err != nil {
			c.conflict(at.Key("private_key"), "%s", err)
		}
	}
	return c.problems
}

type checker struct {
	spec     *Spec
	file     func(path document.Path, file string) error // nil: files are not checked
	problems document.Problems
}

func (c *checker) fail(path document.Path, v *document.Value, format string, args ...any) {
	c.problems = append(c.problems, document.Problem{Code: document.Invalid, Path: path, Line: v.Line, Column: v.Column, Reason: fmt.Sprintf(format, args...)})
}

// value checks v, which is at path and not null.
func (c *checker) value(n *node, path document.Path, v *document.Value) {
	switch is := n.is; {
	case is.item != nil || is.records:
		c.list(n, path, v)
	case is.check == nil && v.Kind == document.Mapping && len(v.Entries) == 0 && is.required == "": // declares nothing
	case is.check == nil:
		c.mapping(n, path, v)
	case c.file != nil:
		if file := v.Get("file"); is.refers && file != nil {
			if err := c.file(path, file.Text); err != nil {
				c.fail(path.Key("file"), file, "%s", err)
			}
		}
	default:
		if wrong := is.check(v); wrong != "" {
			c.fail(path, v, "%s", wrong)
		}
	}
}

func (c *checker) list(n *node, path document.Path, v *document.Value) {
	if v.Kind != document.List {
		c.fail(path, v, "must be a list")
		return
	}
	if n.is.some && len(v.Items) == 0 {
		c.fail(path, v, "is empty")
	}
	for i, item := range v.Items {
		if n.is.records {
			c.mapping(n.get("*"), path.Item(i), item)
		} else if wrong := n.is.item.check(item); wrong != "" {
			c.fail(path, item, "%s", wrong)
		}
	}
}

func (c *checker) mapping(n *node, path document.Path, v *document.Value) {
	if v.Kind != document.Mapping {
		c.fail(path, v, "must be a mapping")
		return
	}
	for _, name := range n.names {
		if below := n.below[name]; below.is.required != "" && null(v.Get(name)) {
			c.fail(path.Key(name), v, "%s", below.is.required)
		}
	}
	for _, e := range v.Entries {
		below, at := n.get(e.Key.Text), path.Key(e.Key.Text)
		switch {
		case below == nil:
			c.fail(at, e.Key, "%s", unknown(n, e.Key.Text))
		case below.is.name != nil && below.is.name.check(e.Key) != "":
			c.fail(at, e.Key, "%s", below.is.name.check(e.Key))
		case !null(e.Value):
			c.value(below, at, e.Value)
		}
	}
}

func unknown(n *node, key string) string {
	known := strings.Join(n.names, ", ")
	switch near := document.Nearest(key, n.names); {
	case len(n.path) == 0:
		return "unknown top level key"
	case near != "":
		return "unknown key, is " + near + " meant? known are " + known
	}
	return "unknown key; valid keys are " + known
}

func null(v *document.Value) bool { return v == nil || v.IsNull() }
