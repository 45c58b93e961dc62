package template

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/nodeconfig/facts"
)

// container is a value with named fields. All other template values are string, bool,
// int, float64, []string, map[string]string or []map[string]string.
type container interface {
	// get returns a field. The error may contain name, which is a literal in the template.
	get(name string) (any, error)
	// has reports whether a field exists. name may be Secret data, so an error that contains it must not be marked as
	// safe.
	has(name string) (bool, error)
}

// hooks returns the internal functions whose calls compile inserts into a template. They check each field access,
// output and range, and count the executed actions.
func (r *Run) hooks() map[string]any {
	return map[string]any{
		fieldHook:    r.field,
		optionalHook: r.optionalField,
		emitHook:     r.emit,
		rangeHook:    r.each,
		countHook:    r.budget.count,
	}
}

// optionalField is like field, but returns "" if the last name is a missing key of a mapping. An unknown fact remains
// an error, because its value may exist.
func (r *Run) optionalField(from any, names ...string) (any, error) {
	last := len(names) - 1

	parent, err := r.field(from, names[:last]...)
	switch v := parent.(type) {
	case map[string]string:
		return v[names[last]], nil
	case *object:
		return v.values()[names[last]], nil
	case nil:
		return nil, err
	default:
		return r.field(from, names...)
	}
}

// field carries out a field access in a template, such as .A.B. It starts at the given value and looks up each name in
// turn. It returns an error if a name does not exist.
func (r *Run) field(from any, names ...string) (any, error) {
	path := ""
	if _, ok := from.(*root); ok {
		path = "."
	}

	for i, name := range names {
		walked := func() string { return path + strings.Join(names[:i], ".") }

		var err error
		switch v := from.(type) {
		case *object:
			if v == nil {
				return nil, &funcError{
					safe: true,
					text: fmt.Sprintf("%s is optional and missing, so it has no %q: check first, as in {{ with … }}",
						walked(), name),
				}
			}

			from, err = v.get(name)
		case container:
			from, err = v.get(name)
		case map[string]string:
			text, ok := v[name]
			if !ok {
				err = fmt.Errorf("%s has no key %q", orThis(walked()), name)
			}

			from = text
		default:
			err = fmt.Errorf("%s is %s and has no %q", orThis(walked()), kind(v), name)
		}

		if err != nil && !errors.As(err, new(*funcError)) {
			return nil, &funcError{text: err.Error(), safe: true}
		}
		if err != nil {
			return nil, err
		}
	}

	if err := r.budget.spend(size(from)); err != nil {
		return nil, err
	}

	return from, nil
}

func orThis(path string) string {
	if path == "" || path == "." {
		return "this value"
	}
	return path
}

// size estimates how many bytes a template's field access has copied to return v, for the limit on
// a template's work. It returns 0 for anything but a map.
func size(v any) int {
	if m, ok := v.(map[string]string); ok {
		return 64 * len(m)
	}
	return 0
}

// emit is called on every value that a template prints. It converts a string, number or boolean to text, and rejects
// all other values.
func (r *Run) emit(v any) (string, error) {
	text, ok := scalar(v)
	if !ok {
		return "", &funcError{
			safe: true,
			text: kind(v) + " cannot be written: select a field, or use range, toYaml or toJson",
		}
	}

	return text, nil
}

// each is called on every value that a template ranges over. It returns the list or map to iterate over, and rejects
// all other values.
func (r *Run) each(v any) (any, error) {
	switch list := v.(type) {
	case *object:
		return list.values(), nil
	case []string, []map[string]string, map[string]string:
		return v, nil
	}

	return nil, &funcError{safe: true, text: "range over " + kind(v) + " is not supported: use a list or mapping"}
}

// scalar returns the text of a string, number or boolean.
func scalar(v any) (text string, ok bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case bool:
		return strconv.FormatBool(v), true
	case int:
		return strconv.Itoa(v), true
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64), true
	}

	return "", false
}

// kind describes the type of a value for error messages, without revealing the value.
func kind(v any) string {
	switch v.(type) {
	case nil:
		return "nothing"
	case string:
		return "a text"
	case bool:
		return "a boolean"
	case int, float64:
		return "a number"
	case []string, []map[string]string:
		return "a list"
	case map[string]string, *object:
		return "a mapping"
	case container:
		return "a group"
	}

	return fmt.Sprintf("a %T", v)
}

// root is the value of "." at the start of a template.
type root struct{ run *Run }

func (r *root) get(name string) (any, error) {
	switch name {
	case "Node", "OS", "Kernel", "Cluster":
		return section{&r.run.data.Facts, name}, nil
	case facts.Vars:
		return r.run.data.Facts.Lookup(name)
	case "Item":
		if r.run.data.Item == nil {
			return nil, errors.New("there is no .Item: set items in the resource")
		}

		return *r.run.data.Item, nil
	case "ConfigMaps":
		return group{name: name, list: "spec.configMaps", objects: r.run.data.ConfigMaps}, nil
	case "Secrets":
		r.run.secret = true
		return group{name: name, list: "spec.secrets", objects: r.run.data.Secrets}, nil
	}

	return nil, fmt.Errorf("there is no .%s: use .Node, .OS, .Kernel, .Cluster, .Vars, .ConfigMaps or .Secrets", name)
}

func (r *root) has(name string) (bool, error) {
	_, err := r.get(name)
	return err == nil, nil
}

// A section is one group of facts in a template, such as .Node or .OS.
type section struct {
	facts *facts.Facts
	name  string
}

func (s section) get(name string) (any, error) {
	v, err := s.facts.Lookup(s.name + "." + name)
	list := []map[string]string{}
	switch v := v.(type) {
	case []facts.Address:
		for _, a := range v {
			list = append(list, map[string]string{"Type": a.Type, "Address": a.Address})
		}
	case []facts.Taint:
		for _, t := range v {
			list = append(list, map[string]string{"Key": t.Key, "Value": t.Value, "Effect": t.Effect})
		}
	default:
		return v, err
	}

	return list, nil
}

func (s section) has(name string) (bool, error) {
	_, err := s.facts.Lookup(s.name + "." + name)
	if missing, ok := errors.AsType[*facts.MissingError](err); ok && missing.Reason == "" {
		return false, nil // known not to exist
	}
	if err != nil {
		return false, failure("hasKey", "%v", err)
	}

	return true, nil
}

// A group is the value of .ConfigMaps or .Secrets in a template.
type group struct {
	name    string
	list    string
	objects []Object
}

func (g group) get(name string) (any, error) {
	for i := range g.objects {
		o := &g.objects[i]
		if o.As == name && o.Absent {
			return (*object)(nil), nil
		}
		if o.As == name {
			return (*object)(o), nil
		}
	}

	return nil, fmt.Errorf("there is no .%s.%s: %s has no entry named %q", g.name, name, g.list, name)
}

func (g group) has(name string) (bool, error) {
	v, err := g.get(name)
	if err != nil {
		return false, failure("hasKey", "%v", err)
	}

	return v != (*object)(nil), nil
}

// object is a ConfigMap or Secret as a template value. A nil *object stands for an optional one that does not exist.
type object Object

func (o *object) values() map[string]string {
	if o == nil {
		return map[string]string{}
	}
	return o.Values
}

func (o *object) get(name string) (any, error) {
	v, ok := o.values()[name]
	if !ok {
		return nil, fmt.Errorf("%s has no key %q", o.Key, name)
	}

	return v, nil
}

func (o *object) has(name string) (bool, error) {
	_, ok := o.values()[name]
	return ok, nil
}
