package all

import (
	"testing"

	"github.com/tlspu/keel/core/handler"
)

func TestSet_handlersAreUnderTheirNamesAndDescribed(t *testing.T) {
	handlers := Set().Handlers
	for _, name := range handlers.Names() {
		h, err := handlers.Lookup(name)
		if err != nil {
			t.Fatal(err)
		}
		if h.Name() != name {
			t.Errorf("handler %s calls itself %s", name, h.Name())
		}
		if _, ok := h.(handler.Describer); !ok {
			t.Errorf("handler %s is not a Describer: explain and the conflict of two owners know nothing of it", name)
		}
	}
}

func TestSet_backendsHaveNameAndSummary(t *testing.T) {
	backends := Set().Backends
	for _, name := range backends.Names() {
		b, err := backends.Lookup(name)
		if err != nil {
			t.Fatal(err)
		}
		if b.Name != name || b.Summary == "" || len(b.Kinds)+len(b.Commands) == 0 {
			t.Errorf("backend %s is %+v", name, b)
		}
		for _, k := range b.Kinds {
			documents := k.Validate != nil && (k.Targets != nil || k.Apply != nil)
			objects := k.Plural != "" && k.Get != nil
			if k.Name == "" || !documents && !objects {
				t.Errorf("backend %s, kind %s can do nothing", name, k.Name)
			}
		}
		for _, r := range b.Commands {
			if r.Summary == "" || r.Run == nil {
				t.Errorf("backend %s, subcommand %s has no summary, or nothing to run", name, r.Name)
			}
		}
	}
}
