package claims

import (
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/core/host"
)

func TestSensitiveUnit_inAnySpelling(t *testing.T) {
	r := NewRegistry(linked(t))
	r.Set("one", &Claimant{Name: "one", SensitiveUnits: []string{"a", "b.service"}})

	for unit, want := range map[string]bool{"a": true, "a.service": true, "b": true, "c": false} {
		if got := r.SensitiveUnit(unit); got != want {
			t.Errorf("%s: got %t", unit, got)
		}
	}
}

func TestSave_keepsClaimsPrivatelyAcrossARestart(t *testing.T) {
	root := t.TempDir()

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = tree.Close() })

	before, after := NewRegistry(&tree.View), NewRegistry(&tree.View)
	before.Set("old", claiming("old", 1, "user:bob"))

	if err := errors.Join(before.Save(t.Context(), tree), after.Load()); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(root + File); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}

	after.Set("new", claiming("new", 2, "user:bob"))
	if after.Conflict("new") == nil {
		t.Error("another NodeConfig can take over")
	}

	if err := os.WriteFile(root+File, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if after.Load() == nil {
		t.Error("a corrupt file counts as no claims")
	}
}
