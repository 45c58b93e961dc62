package appliance

import (
	"fmt"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// Validate returns all problems of the spec, each with its position in the document. It accesses neither a host nor the
// secret files. The messages never contain a URL or a secret.
func (s *Spec) Validate() document.Problems {
	val := &validator{spec: s}
	val.mapping(s.fields, nil, s.root)
	val.conflicts()

	return val.problems
}

// ValidateFiles calls check for each secret file that the spec references, and returns the errors as problems. The spec
// must be valid. If WireGuard is declared without private_key, the default key file in /etc/wireguard is checked too.
func (s *Spec) ValidateFiles(check func(path document.Path, file string) error) document.Problems {
	val := &validator{spec: s, file: check}
	val.mapping(s.fields, nil, s.root)

	at := document.Path{"network", "overlay", "wireguard"}
	if val.has(at...) && !val.has(at.Key("private_key")...) {
		file := "/etc/wireguard/" + val.device() + ".key"
		if err := check(at.Key("private_key"), file); err != nil {
			val.conflict(at.Key("private_key"), "%s", err)
		}
	}

	return val.problems
}

type validator struct {
	spec     *Spec
	file     func(path document.Path, file string) error // checks a secret file; nil except in ValidateFiles
	problems document.Problems
}

func (val *validator) fail(path document.Path, v *document.Value, format string, args ...any) {
	val.problems = append(val.problems, document.Problem{
		Code:   document.Invalid,
		Path:   path,
		Line:   v.Line,
		Column: v.Column,
		Reason: fmt.Sprintf(format, args...),
	})
}

// value validates the value at a path against a node of the schema tree. The value must not be null.
func (val *validator) value(n *node, path document.Path, v *document.Value) {
	k := n.kind
	isEmptyMapping := v.Kind == document.Mapping && len(v.Entries) == 0

	switch {
	case k.item != nil || k.records:
		val.list(n, path, v)
	case k.check == nil && isEmptyMapping && k.required == "":
		return // an empty optional section is the same as an omitted one
	case k.check == nil:
		val.mapping(n, path, v)
	case val.file != nil:
		if file := v.Get("file"); k.secretRef && file != nil {
			if err := val.file(path, file.Text); err != nil {
				val.fail(path.Key("file"), file, "%s", err)
			}
		}
	default:
		if msg := k.check(v); msg != "" {
			val.fail(path, v, "%s", msg)
		}
	}
}

func (val *validator) list(n *node, path document.Path, v *document.Value) {
	if v.Kind != document.List {
		val.fail(path, v, "must be a list")
		return
	}

	if n.kind.nonEmpty && len(v.Items) == 0 {
		val.fail(path, v, "is empty")
	}

	for i, item := range v.Items {
		if n.kind.records {
			val.mapping(n.get("*"), path.Item(i), item)
		} else if msg := n.kind.item.check(item); msg != "" {
			val.fail(path, item, "%s", msg)
		}
	}
}

func (val *validator) mapping(n *node, path document.Path, v *document.Value) {
	if v.Kind != document.Mapping {
		val.fail(path, v, "must be a mapping")
		return
	}

	for _, name := range n.names {
		if sub := n.children[name]; sub.kind.required != "" && null(v.Get(name)) {
			val.fail(path.Key(name), v, "%s", sub.kind.required)
		}
	}

	for _, e := range v.Entries {
		sub := n.get(e.Key.Text)
		at := path.Key(e.Key.Text)
		switch {
		case sub == nil:
			val.fail(at, e.Key, "%s", unknown(n, e.Key.Text))
		case sub.kind.name != nil && sub.kind.name.check(e.Key) != "":
			val.fail(at, e.Key, "%s", sub.kind.name.check(e.Key))
		case !null(e.Value):
			val.value(sub, at, e.Value)
		}
	}
}

func unknown(n *node, key string) string {
	known := strings.Join(n.names, ", ")
	near := document.Nearest(key, n.names)
	switch {
	case len(n.path) == 0:
		return "unknown top level key"
	case near != "":
		return "unknown key, did you mean " + near + "? valid keys are " + known
	}

	return "unknown key; valid keys are " + known
}

func null(v *document.Value) bool { return v == nil || v.IsNull() }
