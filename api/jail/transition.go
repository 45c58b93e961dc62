package jail

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
)

// RecreateHint is the remedy for a change to an immutable field.
const RecreateHint = "use keel apply --recreate, which replaces the root file system and keeps the volumes"

// Transition returns an error if the jail old cannot be changed to next. It joins an
// *ImmutableError for each field that cannot change, and a last error that describes what to do.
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

// NeedsRestart reports whether two specs differ in a field that only applies when the command starts.
func NeedsRestart(old, next *Spec) bool {
	return slices.ContainsFunc(differences(*old, *next), func(d difference) bool {
		return slices.Contains(d.changes, Restart)
	})
}

// A difference is a field with two values. A list or an optional struct counts as one field.
type difference struct {
	path    string // such as "network.address"
	old     reflect.Value
	next    reflect.Value
	changes []Change // of everything that differs in it; never Grow
}

// differences compares two structs of the same type.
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

// changes returns the effects of replacing one value of the member by another.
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

// room returns the bytes that a quota allows.
func room(quota Memory) int64 {
	if quota == "" {
		return math.MaxInt64
	}

	bytes, _ := quota.Bytes() // validation reports the error

	return bytes
}

// effective returns a plain value of the member, or its default, or nil.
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
