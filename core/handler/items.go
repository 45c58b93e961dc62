package handler

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/drift"
)

// Below returns a copy of state with name prepended to each field's path, so that "version" becomes
// "curl.version", for example. If name is empty, it returns state unchanged.
func Below(name string, state drift.State) drift.State {
	if name == "" {
		return state
	}

	below := make(drift.State, len(state))
	for i, f := range state {
		f.Path = append(drift.Path{name}, f.Path...)
		below[i] = f
	}

	return below
}

// Replace returns a copy of params from which keys are removed, and to which the non-empty entries
// of with are added. If a key is in both maps and not in keys, params wins. with must not be nil.
func Replace(params, with map[string]string, keys ...string) map[string]string {
	replaced := maps.Clone(with)
	maps.DeleteFunc(replaced, func(_, value string) bool { return value == "" })

	for key, value := range params {
		if !slices.Contains(keys, key) {
			replaced[key] = value
		}
	}

	return replaced
}

// EnsureEach calls a function for each item, and stops at the first error. A *RebootRequiredError is the exception:
// EnsureEach continues, and returns that error at the end.
func EnsureEach[T any](items []T, ensure func(T) (bool, error)) (changed bool, err error) {
	var reboot error
	for _, item := range items {
		itemChanged, err := ensure(item)
		changed = changed || itemChanged

		if errors.As(err, new(*RebootRequiredError)) {
			reboot = cmp.Or(reboot, err)
		} else if err != nil {
			return changed, err
		}
	}

	return changed, reboot
}
