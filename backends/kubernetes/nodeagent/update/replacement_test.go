package update

import (
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/must"
)

const newSite = "type: whole, params: {path: /etc/two, content: new}, "

// replacing returns a node on which "one" has configured nginx and was deleted, and "two" is new and has the given
// settings.
func replacing(t *testing.T, settings string, needsSlot bool) *pair {
	p := renaming(t)
	store := inventory.Open(p.manager.host.Tree, p.manager.host.Handlers)

	list, err := store.Load(nodeconfig.FileName("one"))
	must.NoError(t, err)

	list.Owner.Rollout = nil
	list.Entries[0].Units.Reload = []string{"nginx"}
	must.NoError(t, store.Save(t.Context(), nodeconfig.FileName("one"), list))

	p.tombstone = nodeconfig.Tombstone(list, needsSlot).Unrendered()
	p.others["two"] = newSite + settings

	return p
}

func TestReplacement_holdsBackPruning(t *testing.T) {
	for settings, wantHeld := range map[string]bool{
		"rollout: {}, services: [nginx.service]":      true,
		"rollout: {}, reload: [nginx]":                true,
		"reload: [nginx]":                             true,
		"rollout: {}, reload: [postfix]":              false,
		"rollout: {}, reload: [nginx], suspend: true": false,
		"rollout: {}, reload: [nginx], mode: Audit":   false,
	} {
		t.Run(settings, func(t *testing.T) {
			p := replacing(t, settings, false)

			if s := p.manager.Select(t.Context(), p.tombstone); (s.Enforce == nil) != wantHeld {
				t.Errorf("got %+v, want it held back: %t", s, wantHeld)
			}
		})
	}
}

func TestReplacement_releasesPruningWhenItSucceeds(t *testing.T) {
	p := replacing(t, "rollout: {}, reload: [nginx]", true)
	replacement := p.manager.store.stateOf(p.Desired("two"))

	expectHeld := func() {
		t.Helper()

		if r := p.reportOn("one"); r.Phase != v1alpha1.PhaseIdle || !strings.Contains(r.Message, "two also configures nginx") {
			t.Fatalf("got %+v", r)
		}

		if due := p.manager.Advance(t.Context(), nil); len(due) > 0 {
			t.Fatalf("due: %v", due)
		}
	}

	expectHeld()

	// The success of an earlier revision says nothing about the edit that takes over from "one".
	replacement.Current = &nodeconfig.Revision{ID: "earlier"}
	must.NoError(t, p.manager.store.save(t.Context(), replacement))
	expectHeld()

	// Nor does the failure of an edit matter after it has been withdrawn.
	desired, err := p.Desired("two").Revision()
	must.NoError(t, err)

	replacement.Current = desired
	replacement.LastFailed = true
	must.NoError(t, p.manager.store.save(t.Context(), replacement))

	due := p.manager.Advance(t.Context(), nil)
	if r := p.reportOn("one"); !slices.Equal(due, []string{"one"}) || r.Phase != v1alpha1.PhaseWaiting {
		t.Errorf("due: %v, with %+v", due, r)
	}
}

func TestReplacement_reportsANewReasonAtOnce(t *testing.T) {
	p := replacing(t, "rollout: {}, reload: [nginx]", true)
	p.reportOn("one")

	p.others["two"] += ", interval: 1ms"

	due := p.manager.Advance(t.Context(), nil)
	if r := p.reportOn("one"); !slices.Contains(due, "one") || !strings.Contains(r.Message, "the invalid NodeConfig two") {
		t.Errorf("due: %v, with %+v", due, r)
	}
}

func TestReplacement_isNeverAnotherDeletedNodeConfig(t *testing.T) {
	p := replacing(t, "rollout: {}", true)
	p.others["one"] = ""

	if r := p.reportOn("one"); r.Phase != v1alpha1.PhaseWaiting {
		t.Errorf("got %+v", r)
	}
}

func TestReplacement_holdsBackADeselectedNodeConfigThatWouldPrune(t *testing.T) {
	p := replacing(t, "rollout: {}, reload: [nginx]", false)
	p.tombstone.Deleted = false

	for _, isSuspended := range []bool{false, true} {
		if isSuspended {
			p.tombstone.Intent = nodeconfig.Suspended
		}

		if s := p.manager.Select(t.Context(), p.tombstone); (s.Outdated == nil) != isSuspended {
			t.Errorf("suspended: %t, got %+v", isSuspended, s)
		}
	}
}

func TestReplacement_doesNotHoldBackAnAudit(t *testing.T) {
	p := replacing(t, "rollout: {}, reload: [nginx]", false)
	p.tombstone.Intent = nodeconfig.Audit

	if s := p.manager.Select(t.Context(), p.tombstone); s.Outdated != nil {
		t.Errorf("got %+v", s)
	}
}

func TestReplacement_takesOverAnObjectBeforeThePruning(t *testing.T) {
	p := replacing(t, "rollout: {}, reload: [nginx]", true)
	p.others["two"] = "type: whole, params: {path: /etc/one, content: other}, rollout: {}, reload: [nginx]"

	// Unlike a deleted NodeConfig, one that no longer selects the node keeps its UID, and with it its claims.
	p.tombstone.UID = ""
	p.tombstone.Deleted = false

	p.tombstone = p.tombstone.Retaining(p.manager.Enforced(p.tombstone), p.Env.Handlers)
	p.manager.host.Claims.Set("one", p.tombstone.Claimant())
	p.manager.host.Claims.Set("two", p.Desired("two").Claimant())

	for name, want := range map[string]v1alpha1.Phase{"one": v1alpha1.PhaseIdle, "two": v1alpha1.PhaseWaiting} {
		if r := p.reportOn(name); r.Phase != want {
			t.Errorf("%s: got %+v, want the phase %s", name, r, want)
		}
	}

	p.deleted = "two" // ends the wait, but leaves the claim in place

	for _, isPaused := range []bool{false, true} {
		p.tombstone.Rollout.Paused = isPaused
		p.manager.host.Claims.Set("one", p.tombstone.Claimant())

		if s := p.manager.Select(t.Context(), p.tombstone); s.Enforce != nil {
			t.Errorf("the old revision would overwrite the file of its replacement; paused: %t", isPaused)
		}
	}
}

// unloaded is a Catalog in which the NodeConfigs still wait for their Secrets.
type unloaded struct{ Catalog }

func (unloaded) Desired(string) *nodeconfig.Config { return nil }

func TestReplacement_isAwaitedWhileItIsUnknown(t *testing.T) {
	p := replacing(t, "rollout: {}", false)
	p.manager.Catalog = unloaded{p.manager.Catalog}

	if s := p.manager.Select(t.Context(), p.tombstone); s.Enforce != nil {
		t.Errorf("got %+v", s)
	}

	p.deleted = "two"

	if s := p.manager.Select(t.Context(), p.tombstone); s.Enforce == nil {
		t.Errorf("after the other was deleted: %+v", s)
	}
}

func TestRetiredService_isNotChecked(t *testing.T) {
	list := &inventory.List{Name: "web", Entries: make([]inventory.Entry, 1)}
	list.Entries[0].Claim.Kind = handler.KindUnit
	list.Owner.Rollout = &v1alpha1.Rollout{HealthChecks: []string{"curl localhost"}}

	if got := rolloutUnder(v1alpha1.SlotSpec{}, nodeconfig.Tombstone(list, true).Unrendered()).HealthChecks; got != nil {
		t.Errorf("got %q", got)
	}
}
