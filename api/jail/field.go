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

	// Default is the value that applies if the field is omitted, or nil if there is no such value.
	Default any

	// Schema is the JSON Schema of a field that is not a struct. If Schema is nil, every value of the field's Go type
	// is accepted.
	Schema Schema

	// Template is true for a field that holds the Spec from which several jails are created.
	Template bool

	// Since is the CapabilityVersion that introduced the field. It applies to the fields of a Spec or an IngressSpec,
	// including nested fields.
	Since int

	// The remaining settings only apply to the fields of a Spec, including nested fields.

	// Change says what happens to a jail when the field is edited. If Change is empty, the field inherits the Change of
	// the enclosing field.
	Change Change

	// Observed means that the agent compares this value with the host. Otherwise keel diff
	// compares it with the stored spec.
	Observed bool

	// NotInTemplate forbids the field in the template of a Service. It is the problem that validation reports if a
	// template sets the field, or nil if the field is allowed.
	NotInTemplate *document.Problem
}

// A Change says what happens to an existing jail when a field is edited: for example, the edit applies at once, or
// restarts the command. The reference prints the value after the words "A change".
type Change string

// The effects of a change. Grow only applies to fields of type Memory.
const (
	InPlace  Change = "applies at once"
	Restart  Change = "restarts the command"
	Recreate Change = "needs --recreate"
	Grow     Change = "applies at once if it is an increase, and otherwise needs --recreate"
)

// described is implemented by the structs that make up a document, such as Spec. The method returns
// the documentation and the rules for each of the struct's fields.
type described interface{ fields() []field }

// A member combines the reflection data of one struct field, such as Spec.Image, with the field's
// documentation and rules.
type member struct {
	field

	index    int
	goType   reflect.Type
	required bool
}

// members returns the fields of the struct type t in declaration order, each with its documentation
// and rules. It skips fields of type document.Refused. parent is the default for a field's Change,
// which says what editing the field does to a jail.
func members(t reflect.Type, parent Change) []member {
	// The type's fields method must describe every field. Otherwise the member has only a Key, and
	// a test fails.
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

// nested returns the struct type T if the field m has the type T, *T or []T. Otherwise it returns
// nil.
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

// isList reports whether the field m is a slice of structs.
func (m member) isList() bool {
	return m.goType.Kind() == reflect.Slice && m.nested() != nil
}

// structs returns the structs in value, a value of the field m: one for a struct or a non-nil
// pointer, each item for a slice, and none for other types.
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

// isSet reports whether a field has a value, which means that it is neither zero nor an empty list or map.
func isSet(value reflect.Value) bool {
	if value.Kind() == reflect.Slice || value.Kind() == reflect.Map {
		return value.Len() > 0
	}

	return !value.IsZero()
}

// setFields yields the path and the description of each field that is set in the given struct, including nested fields.
// A field is yielded before the fields nested in it.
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

// RequiredCapability returns the lowest CapabilityVersion that an agent needs to understand every field that the spec
// sets. It also returns the first field that requires this version, such as "image" or "volumes[0].readOnly". For an
// empty spec, it returns 0 and "".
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
