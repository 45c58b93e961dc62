package update

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/must"
)

// replacing returns a node on which "one" was deleted, and waits for the new NodeConfig "two". The node fails its checks
// if it has the changes of both, or if /etc/two has the content "bad".
func replacing(t *testing.T, content string) *pair {
	p := renaming(t)

	list, err := inventory.Open(p.manager.host.Tree, p.manager.host.Handlers).Load(nodeconfig.FileName("one"))
	must.NoError(t, err)

	list.Owner.Rollout = &v1alpha1.Rollout{MinReadySeconds: new(int64(0))}

	p.tombstone = nodeconfig.Tombstone(list, true).Unrendered()
	p.others["two"] = "type: whole, params: {path: /etc/two, content: " + content + "}, rollout: {minReadySeconds: 0}"
	p.awaited = map[string][]string{"one": {"two"}}
	p.both = p.slotFor("two", "one")

	p.checks = []health.Check{{Name: "kubelet", Run: func(_ context.Context, isApplied bool) error {
		one, _ := os.ReadFile(p.Env.Root + "/etc/one")
		two, _ := os.ReadFile(p.Env.Root + "/etc/two")

		if hasBoth := string(one) == "new" && len(two) > 0; isApplied && (hasBoth || string(two) == "bad") {
			return &health.DecisiveError{Err: errors.New("it is broken")}
		}

		return nil
	}}}

	return p
}

func (p *pair) slotFor(names ...string) v1alpha1.SlotSpec {
	slot := v1alpha1.SlotSpec{ID: 2, Purpose: v1alpha1.PurposeCanary}
	for _, name := range names {
		slot.Revisions = append(slot.Revisions, v1alpha1.SlotRevision{NodeConfig: name, Revision: p.reportOn(name).UpdateRevision})
	}

	return slot
}

func TestPruning_commitsWithItsReplacement(t *testing.T) {
	p := replacing(t, "new")

	r := p.reportOn("one")
	if !slices.Equal(r.Awaits, []string{"two"}) || !strings.HasSuffix(r.Message, "(two); to prune it anyway, run keel rollout prune one") {
		t.Errorf("got %+v", r)
	}

	p.runBatch(p.slotFor("one"))
	p.expectBoth("Waiting:new Waiting:")

	p.runBatch(p.both)
	p.expectBoth("Updated:old Updated:new")

	if r := p.reportOn("two"); !r.Replaces || r.Irreversible != "the pruning of one" {
		t.Errorf("an undo would lose both: %+v", r)
	}
}

func TestPruning_isNotTiedToANodeThatCannotRunTheCheckPod(t *testing.T) {
	p := replacing(t, "new")
	p.before.Connectivity.Pods.Refused = true

	p.runBatch(p.both)

	if one, two := p.reportOn("one"), p.reportOn("two"); one.Retry != "" || two.Retry != v1alpha1.RetryUntested {
		t.Errorf("got %+v and %+v", one, two)
	}
}

func TestPruning_isRolledBackWithItsReplacementAndNotBlamed(t *testing.T) {
	p := replacing(t, "bad")

	p.runBatch(p.both)
	p.expectBoth("Waiting:new RolledBack:")
}

func TestPruning_thatCameLateGivesItsReplacementOneMoreAttempt(t *testing.T) {
	p := replacing(t, "new")

	for _, want := range []string{"Waiting:new Waiting:", "Waiting:new RolledBack:"} {
		p.runBatch(p.slotFor("two"))
		p.expectBoth(want)
	}
}

func TestPruning_withoutARolloutWaitsToo(t *testing.T) {
	p := replacing(t, "new")
	p.tombstone.Rollout = nil

	if s := p.manager.Select(t.Context(), p.tombstone); s.Enforce != nil || s.Outdated == nil {
		t.Errorf("got %+v", s)
	}
}

func TestReplacement_takesOverAnObjectBeforeThePruning(t *testing.T) {
	p := replacing(t, "new")
	p.others["two"] = "type: whole, params: {path: /etc/one, content: other}, rollout: {}, reload: [nginx]"

	// Unlike a deleted NodeConfig, one that no longer selects the node keeps its UID, and with it its claims.
	p.tombstone.UID = ""
	p.tombstone.Deleted = false

	p.tombstone = p.tombstone.Retaining(p.manager.Enforced(p.tombstone), p.Env.Handlers)
	p.manager.host.Claims.Set("one", p.tombstone.Claimant())
	p.manager.host.Claims.Set("two", p.Desired("two").Claimant())

	for name, want := range map[string]v1alpha1.Phase{"one": v1alpha1.PhaseWaiting, "two": v1alpha1.PhaseWaiting} {
		if r := p.reportOn(name); r.Phase != want {
			t.Errorf("%s: got %+v, want the phase %s", name, r, want)
		}
	}

	for _, isPaused := range []bool{false, true} {
		p.tombstone.Rollout.Paused = isPaused
		p.manager.host.Claims.Set("one", p.tombstone.Claimant())

		if s := p.manager.Select(t.Context(), p.tombstone); s.Enforce != nil {
			t.Errorf("the old revision would overwrite the file of its replacement; paused: %t", isPaused)
		}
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
