package jail

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
)

// RecreateHint is the advice that Keel gives to a user who tries to change an immutable field.
const RecreateHint = "use keel apply --recreate, which replaces the root file system and keeps the volumes"

// Transition returns an error if a jail cannot be changed from the old document to the new one without being recreated.
// The error joins one *ImmutableError for each immutable field that has changed. It ends with the RecreateHint.
func Transition(old, next *Jail) error {
	var errs []error
	for _, d := range differences(old.Spec, next.Spec) {
		if slices.Contains(d.changes, Recreate) {
			errs = append(errs, &ImmutableError{Path: "spec." + d.path, Old: text(d.old), New: text(d.next)})
		}
	}

	if errs == nil {
		return nil
	}

	return errors.Join(append(errs, errors.New(RecreateHint))...)
}

// NeedsRestart reports whether two specs differ in a field that only takes effect when the command is restarted.
func NeedsRestart(old, next *Spec) bool {
	return slices.ContainsFunc(differences(*old, *next), func(d difference) bool {
		return slices.Contains(d.changes, Restart)
	})
}

// A difference is a field whose value differs between two specs. A list or a pointer to a struct is treated as a single
// field.
type difference struct {
	path    string // such as "network.address"
	old     reflect.Value
	next    reflect.Value
	changes []Change // the effects of all changes within the field; Grow is resolved to InPlace or Recreate
}

// differences returns the fields that differ between two structs of the same type.
func differences(old, next described) []difference {
	return structDifferences(reflect.ValueOf(old), reflect.ValueOf(next), "")
}

func structDifferences(old, next reflect.Value, parent Change) []difference {
	var all []difference
	for _, m := range members(old.Type(), parent) {
		before := old.Field(m.index)
		after := next.Field(m.index)

		if m.goType.Kind() == reflect.Struct {
			for _, d := range structDifferences(before, after, m.Change) {
				d.path = m.Key + "." + d.path
				all = append(all, d)
			}

			continue
		}

		if changes := m.changes(before, after); len(changes) > 0 {
			all = append(all, difference{path: m.Key, old: before, next: after, changes: changes})
		}
	}

	return all
}

// changes returns what Keel must do when the field gets a new value, such as restarting the command. The result is
// empty if the old and the new value are equivalent.
func (m member) changes(old, next reflect.Value) []Change {
	if m.nested() == nil {
		return m.plainChanges(old, next)
	}

	before := m.structs(old)
	after := m.structs(next)

	var changes []Change
	if len(before) != len(after) {
		changes = append(changes, m.Change)
	}

	for i := range min(len(before), len(after)) {
		for _, d := range structDifferences(before[i], after[i], m.Change) {
			changes = append(changes, d.changes...)
		}
	}

	return changes
}

func (m member) plainChanges(old, next reflect.Value) []Change {
	if reflect.DeepEqual(m.effective(old), m.effective(next)) {
		return nil
	}

	if m.Change != Grow {
		return []Change{m.Change}
	}

	if room(Memory(next.String())) < room(Memory(old.String())) {
		return []Change{Recreate}
	}

	return []Change{InPlace}
}

// room returns the number of bytes that a quota allows. An empty quota is unlimited.
func room(quota Memory) int64 {
	if quota == "" {
		return math.MaxInt64
	}

	bytes, _ := quota.Bytes() // validation reports the error

	return bytes
}

// effective returns value, the value of the field m, or the field's default if the value is not
// set. The default may be nil.
func (m member) effective(value reflect.Value) any {
	if isSet(value) {
		return reflect.Indirect(value).Interface()
	}

	return m.Default
}

// text formats a value for messages.
func text(value reflect.Value) string {
	if !isSet(value) {
		return ""
	}

	if value.Kind() != reflect.Slice {
		return fmt.Sprint(reflect.Indirect(value).Interface())
	}

	items := make([]string, value.Len())
	for i := range items {
		items[i] = text(value.Index(i))
	}

	return strings.Join(items, "; ")
}
