package nodeconfig

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/test/support/contract"
)

func TestDocument_passesOnSecrecyAndConsent(t *testing.T) {
	for _, set := range []bool{false, true} {
		w := newUsedHost(t)
		applier := w.open(t)

		c := w.resolve(pruned("one", publicFile), "")
		c.sensitive = set
		c.AllowLockout = !set

		if got := applier.Target("one", c).Document(); got.Sensitive != set || got.AllowLockout == set {
			t.Errorf("sensitive: %t; got %+v", set, got)
		}

		earlier := &inventory.List{Name: "one", Entries: []inventory.Entry{{Sensitive: set}}}
		if err := applier.inventory().Save(t.Context(), FileName("one"), earlier); err != nil {
			t.Fatal(err)
		}

		c.sensitive = false

		if got := applier.Target("one", c).Document(); got.Sensitive != set {
			t.Errorf("was sensitive: %t; got %+v", set, got)
		}
	}
}

func TestDocument_passesOnWhatHoldsARolloutBack(t *testing.T) {
	w := newUsedHost(t)

	for _, paused := range []bool{false, true} {
		doc := strings.Replace(pruned("one", publicFile), "prune", fmt.Sprintf("rollout: {paused: %t}, services: [a], prune", paused), 1)

		if got := w.open(t).Target("one", w.resolve(doc, "")).Document().HealthChecks; got == nil || got.Paused != paused || len(got.Required) != 1 {
			t.Errorf("paused: %t; got %+v", paused, got)
		}
	}
}

func TestIsEnforced_unlessTheAgentIsKnownNotToHaveIt(t *testing.T) {
	for content, want := range map[string]bool{
		`{"formatVersion": 1, "nodeConfigs": [{"name": "other"}]}`: false,
		`{"formatVersion": 1, "nodeConfigs": [{"name": "one"}]}`:   true,
		`{`: true,
	} {
		root := t.TempDir()
		contract.Files(claims.File, content)(t, root)

		if got := IsEnforced(contract.View(t, root), &history.Document{Name: "one"}); got != want {
			t.Errorf("%s: got %t", content, got)
		}
	}
}
