package jail

import (
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
)

// A Value is one field of a spec with its path, in the form that keel diff compares and prints.
type Value struct {
	Path      []string // such as {"user"} or {"env", "PGDATA"}
	Value     any      // a string or a []string
	Sensitive bool     // true if Value must not be shown
}

// summarized is implemented by the items of a spec's lists that keel diff shows by name, as one
// value. For example, an environment variable appears as env.PGDATA rather than as env[0].name and
// env[0].value.
type summarized interface{ summary() Value }

// StoredValues returns the fields of s that the agent cannot read back from a running jail, so that
// keel diff must compare them with the last applied spec instead. It omits unset and immutable
// fields.
func (s Spec) StoredValues() []Value { return storedValues(nil, reflect.ValueOf(s), "") }

func storedValues(at []string, parent reflect.Value, change Change) []Value {
	if item, ok := parent.Interface().(summarized); ok {
		value := item.summary()
		list := at[:len(at)-1] // drop the item's index, which its name replaces
		value.Path = slices.Concat(list, value.Path)

		return []Value{value}
	}

	var all []Value
	for _, m := range members(parent.Type(), change) {
		value := parent.Field(m.index)
		path := append(slices.Clip(at), m.Key)

		switch {
		case !isSet(value):
		case m.isList():
			for i, item := range m.structs(value) {
				itemPath := append(slices.Clip(path), strconv.Itoa(i))
				all = append(all, storedValues(itemPath, item, m.Change)...)
			}
		case m.goType.Kind() == reflect.Struct:
			all = append(all, storedValues(path, value, m.Change)...)
		case !m.Observed && m.Change != Recreate:
			all = append(all, Value{Path: path, Value: displayed(value)})
		}
	}

	return all
}

// displayed converts a value for keel diff. It returns a string or a list of strings unchanged, and encodes anything
// else as JSON.
func displayed(value reflect.Value) any {
	if value.Kind() == reflect.String {
		return value.String()
	}

	if list, ok := value.Interface().([]string); ok {
		return list
	}

	encoded, _ := json.Marshal(value.Interface()) // all types of a spec can be encoded

	return string(encoded)
}
