package handler

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/drift"
)

// Below returns state with name prepended to its paths, for a handler that manages a list of
// items. An empty name changes nothing.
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

// Replace returns a copy of params with other entries in the place of the given keys. Empty values of
// with are left out.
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

// EnsureEach calls ensure for each item, up to the first error. A *RebootRequiredError does not
// stop it, and is returned last.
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
