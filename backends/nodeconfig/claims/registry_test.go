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

func TestRetained_movesToAnotherNodeConfig(t *testing.T) {
	r := NewRegistry(nil)

	giver := claiming("giver", 2, "user:bob")
	giver.Retained = giver.Claims
	r.Set("giver", giver)

	if bob := giver.Claims[0]; r.IsDeclared(bob) || r.Snapshot().Holder(bob) != "giver" {
		t.Errorf("declared %t, held by %q", r.IsDeclared(bob), r.Snapshot().Holder(bob))
	}

	r.Set("older", claiming("older", 1, "user:bob"))

	if err := r.Conflict("giver"); err != nil || !r.Displaced("giver") {
		t.Errorf("conflict %v, displaced %t", err, r.Displaced("giver"))
	}

	if r.Remove("older"); r.Displaced("giver") {
		t.Error("displaced by a deleted NodeConfig")
	}

	r.Set("newer", claiming("newer", 3, "user:bob"))

	if err := r.Conflict("newer"); !errors.Is(err, ErrHandover) {
		t.Errorf("got %v", err)
	}

	giver.Err = errors.New("invalid")
	r.Set("giver", giver)

	if err := r.Conflict("newer"); err == nil || errors.Is(err, ErrHandover) {
		t.Errorf("an invalid NodeConfig releases nothing, but got %v", err)
	}
}

func TestLeaving_givesWayToANewerNodeConfig(t *testing.T) {
	leaving := claiming("leaving", 1, "user:bob")
	leaving.Retained = leaving.Claims
	leaving.Leaving = true

	r := NewRegistry(nil)
	r.Set("leaving", leaving)
	r.Set("newer", claiming("newer", 2, "user:bob"))

	if err := errors.Join(r.Conflict("newer"), r.Conflict("leaving")); err != nil || !r.Displaced("leaving") {
		t.Errorf("conflict %v, displaced %t", err, r.Displaced("leaving"))
	}
}
