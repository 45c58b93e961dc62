package nodeconfig

import (
	"errors"
	"io"
	"os"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/parts"
)

func (r recipeHost) open(t *testing.T) *Applier {
	t.Helper()

	applier, err := OpenApplier(r.Env)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = applier.Tree.Close() })

	return applier
}

func TestRecordPruneOptOut_withdrawsTheConsentToPrune(t *testing.T) {
	for c, want := range map[Metadata]bool{
		{Name: "pruning", prune: true}:                  true,
		{Name: "keeping"}:                               false,
		{Name: "suspended", prune: true, Suspend: true}: false,
		{Name: "auditing", prune: true, Audit: true}:    false,
	} {
		h := newRecipeHost(t).open(t)

		err := errors.Join(
			h.inventory().Save(t.Context(), FileName(c.Name), &inventory.List{Name: c.Name, Owner: inventory.Owner{Prune: true}}),
			h.inventory().Save(t.Context(), "foreign", &inventory.List{Name: "foreign", Owner: inventory.Owner{Source: "other"}}),
			h.RecordPruneOptOut(t.Context(), &Document{Metadata: c}),
		)
		if err != nil {
			t.Fatal(err)
		}

		lists, err := h.Inventories()
		if err != nil || len(lists) != 1 {
			t.Fatalf("got %d lists, %v; want only that of this source", len(lists), err)
		}
		if lists[0].Owner.Prune != want {
			t.Errorf("%s: prune = %t", c.Name, !want)
		}
	}
}

func TestTombstone_keepsSecrecyAndTheNeedForASlot(t *testing.T) {
	for _, want := range []bool{false, true} {
		c := Tombstone(&inventory.List{Name: "one", Entries: []inventory.Entry{{}, {Sensitive: want}}}, want).Unrendered()
		if c.Sensitive() != want || (c.Rollout != nil) != want {
			t.Errorf("want %t: sensitive = %t, rollout = %v", want, c.Sensitive(), c.Rollout)
		}
	}

	if Tombstone(&inventory.List{Owner: inventory.Owner{Rollout: new(v1alpha1.Rollout)}}, false).Unrendered().Rollout == nil {
		t.Error("what was rolled out is pruned without a slot")
	}
}

func TestRunPrune_removesNothingUnlessAsked(t *testing.T) {
	parts.Need(t, "root")

	for _, tt := range []struct {
		settings     pruneSettings
		file, listed bool
	}{
		{pruneSettings{}, false, false},
		{pruneSettings{DryRun: true}, true, true},
		{pruneSettings{Keep: true, DryRun: true}, true, true},
	} {
		w := newUsedHost(t)
		w.converge(t, pruned("one", publicFile))
		w.Env.Args, w.Env.Out = []string{"one"}, io.Discard

		if err := runPrune(t.Context(), w.Env, &tt.settings); err != nil {
			t.Fatal(err)
		}

		list, _ := w.open(t).inventoryOf("one")
		if _, err := os.Stat(w.Env.Root + "/motd"); (err == nil) != tt.file || (list != nil) != tt.listed {
			t.Errorf("%+v: got %v and the inventory %v", tt.settings, err, list)
		}
	}
}

func TestTombstone_dropsTheChecksOfARetiredService(t *testing.T) {
	for kind, want := range map[handler.Kind]int{handler.KindPackage: 0, handler.KindUnit: 0, handler.KindFile: 1} {
		list := &inventory.List{Name: "web", Entries: make([]inventory.Entry, 1)}
		list.Entries[0].Claim.Kind = kind
		list.Owner.Rollout = &v1alpha1.Rollout{HealthChecks: []string{"curl localhost"}}

		if got := Tombstone(list, false).Unrendered().HealthChecks(); len(got) != want {
			t.Errorf("%s: got %q", kind, got)
		}
	}
}

func TestKeptObject_isReportedDuringARollout(t *testing.T) {
	applier := newRecipeHost(t).open(t)
	kept := inventory.Entry{Claim: handler.Claim{Kind: handler.KindPackage, Name: "curl"}}

	updating := &Config{Metadata: Metadata{Name: "base"}, retained: []handler.Claim{kept.Claim}}
	applier.Claims.Set("base", updating.Claimant())

	if !applier.storedInventorySync("base").isStillKept(t.Context(), kept) {
		t.Error("the claim of the replaced revision hides the object")
	}
}
