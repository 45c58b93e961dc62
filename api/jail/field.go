package jail

import (
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A field describes one key of a document. It is the only description of that key: the JSON
// Schemas, keel explain, the reference page, keel diff, the decision to restart or recreate a
// jail, and the capability version are all derived from it.
type field struct {
	Key         string
	Description string // whole sentences, in plain text

	// Default is the value that an omitted field is equivalent to, or nil.
	Default any

	// Schema is the JSON Schema of a value that is no struct. Nil accepts every value of its Go type.
	Schema Schema

	// Template marks a Spec that is the template of several jails.
	Template bool

	// Since is the CapabilityVersion that introduced a field of a Spec or an IngressSpec, at any depth.
	Since int

	// The rest only applies to the fields of a Spec, at any depth.

	// Change is what changing the field does to a jail. The default is that of the enclosing field.
	Change Change

	// Observed means that the agent compares this value with the host. Otherwise keel diff
	// compares it with the stored spec.
	Observed bool

	// NotInTemplate, if set, is the problem of a Service whose template has the field.
	NotInTemplate *document.Problem
}

// A Change says what happens to an existing jail when a field is edited: for example, the edit applies at once, or
// restarts the command. The reference prints the value after the words "A change".
type Change string

// The effects.
const (
	InPlace  Change = "applies at once"
	Restart  Change = "restarts the command"
	Recreate Change = "needs --recreate"
	Grow     Change = "applies at once if it is an increase, and otherwise needs --recreate" // of a Memory
)

// described is implemented by every struct in a document.
type described interface{ fields() []field }

// A member is a field of a Go struct with its description.
type member struct {
	field

	index    int
	goType   reflect.Type
	required bool
}

// members returns the fields of a struct in their order, without those that are always refused.
// They inherit parent unless they have their own Change. A field that nobody has described has only
// its Key, which a test rejects.
func members(t reflect.Type, parent Change) []member {
	var descriptions []field
	if value, ok := reflect.Zero(t).Interface().(described); ok {
		descriptions = value.fields()
	}

	var all []member
	for index := range t.NumField() {
		goField := t.Field(index)
		if goField.Type == reflect.TypeFor[document.Refused]() {
			continue
		}

		key, options, _ := strings.Cut(goField.Tag.Get("yaml"), ",")
		m := member{index: index, goType: goField.Type, required: options == ""}
		m.Key = key

		if i := slices.IndexFunc(descriptions, func(f field) bool { return f.Key == key }); i >= 0 {
			m.field = descriptions[i]
		}

		if m.Change == "" {
			m.Change = parent
		}

		all = append(all, m)
	}

	return all
}

// nested returns the struct that the member is, points to or is a list of. It returns nil for a
// plain value.
func (m member) nested() reflect.Type {
	t := m.goType
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}

	if t.Kind() != reflect.Struct {
		return nil
	}

	return t
}

// isList reports whether the member is a list of structs.
func (m member) isList() bool {
	return m.goType.Kind() == reflect.Slice && m.nested() != nil
}

// structs returns the nested structs in a value of the member: none, one, or the items of a list.
func (m member) structs(value reflect.Value) []reflect.Value {
	switch {
	case m.nested() == nil:
		return nil
	case value.Kind() == reflect.Struct:
		return []reflect.Value{value}
	case value.IsNil():
		return nil
	case value.Kind() == reflect.Pointer:
		return []reflect.Value{value.Elem()}
	}

	items := make([]reflect.Value, value.Len())
	for i := range items {
		items[i] = value.Index(i)
	}

	return items
}

// isSet reports whether a value differs from an omitted one.
func isSet(value reflect.Value) bool {
	if value.Kind() == reflect.Slice || value.Kind() == reflect.Map {
		return value.Len() > 0
	}

	return !value.IsZero()
}

// setFields yields the fields that are set in a struct, at any depth, each before those in it.
func setFields(root described) iter.Seq2[document.Path, field] {
	return func(yield func(document.Path, field) bool) {
		yieldSetFields(nil, reflect.ValueOf(root), yield)
	}
}

func yieldSetFields(at document.Path, parent reflect.Value, yield func(document.Path, field) bool) bool {
	for _, m := range members(parent.Type(), "") {
		value := parent.Field(m.index)
		if !isSet(value) {
			continue
		}

		if !yield(at.Key(m.Key), m.field) {
			return false
		}

		for i, nested := range m.structs(value) {
			path := at.Key(m.Key)
			if m.isList() {
				path = path.Item(i)
			}

			if !yieldSetFields(path, nested, yield) {
				return false
			}
		}
	}

	return true
}

// RequiredCapability returns the lowest CapabilityVersion that understands every field that is set,
// and the first field that needs it, such as "image" or "volumes[0].readOnly". It returns 0 and ""
// for an empty spec.
func (s Spec) RequiredCapability() (version int, field string) {
	version, field = requiredCapability(s)

	for _, key := range slices.Sorted(maps.Keys(s.Parameters)) {
		if since := parameters()[key].since; since > version {
			version = since
			field = "parameters." + key
		}
	}

	return version, field
}

func requiredCapability(root described) (version int, field string) {
	for path, f := range setFields(root) {
		if f.Since > version {
			version = f.Since
			field = path.String()
		}
	}

	return version, field
}
