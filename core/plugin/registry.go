// Package plugin defines how backends add their commands and kinds of document to the keel binary.
//
// A [Backend] lists each [Command] and [Kind] that it provides, and both run in an [Env]. Package plugins/all registers
// the backends and handlers in a [Set], from which the command line builds its commands.
package plugin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A Registry maps names in configuration to items of type T. Fill it before work
// starts; after that, concurrent reads are safe. There is no global registry.
type Registry[T any] struct {
	kind  string
	items map[string]T
}

// NewRegistry returns an empty registry. The argument is the noun by which errors refer to an item, such as "handler".
func NewRegistry[T any](kind string) *Registry[T] {
	return &Registry[T]{kind: kind, items: map[string]T{}}
}

// Register adds item. It panics if the name is empty or taken.
func (r *Registry[T]) Register(name string, item T) {
	if name == "" {
		panic("plugin: register " + r.kind + ": empty name")
	}

	if _, taken := r.items[name]; taken {
		panic("plugin: register " + r.kind + " " + name + ": name is taken")
	}

	r.items[name] = item
}

// Lookup returns the item, or an error that lists the valid names.
func (r *Registry[T]) Lookup(name string) (t T, err error) {
	t, ok := r.items[name]
	if !ok {
		return t, Unknown(r.kind, name, r.Names())
	}

	return t, nil
}

// Names returns the names, sorted.
func (r *Registry[T]) Names() []string {
	return slices.Sorted(maps.Keys(r.items))
}

// Unknown returns the error for a name that is not among the valid ones. The error lists the valid names, as in
// `unknown handler "fiel": use file or package`.
func Unknown(kind, name string, names []string) error {
	if len(names) == 0 {
		return fmt.Errorf("unknown %s %s: this binary has none", kind, document.Quote(name))
	}

	list := names[0]
	if last := len(names) - 1; last > 0 {
		list = strings.Join(names[:last], ", ") + " or " + names[last]
	}

	return fmt.Errorf("unknown %s %s: use %s", kind, document.Quote(name), list)
}
