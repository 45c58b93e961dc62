package nodeconfig

import (
	"slices"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig/arrivals"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

// superseded is a handler whose pruning waits for the end of the pass, as that of a sysctl does.
type superseded struct{ nodetest.Setting }

func (superseded) Name() string                               { return "superseded" }
func (superseded) IsSuperseded(handler.Request) (bool, error) { return false, nil }

// leavingHost applies the NodeConfig "old", and returns its tombstone, and the same content under the name "new".
func leavingHost(t *testing.T) (f *nodetest.Fixture, a *Applier, old, renamed *Config) {
	const spec = "prune: true, services: [a.service], type: superseded, params: {path: /etc/one, value: x}"

	f = nodetest.NewFixture(t)
	f.Env.Handlers.Register("superseded", superseded{f.Handler})

	a, err := OpenApplier(f.Env)
	must.NoError(t, err)
	t.Cleanup(func() { _ = a.Tree.Close() })

	a.cli = true
	a.Arrivals = arrivals.Open(a.Tree, "site")

	config := func(name string) *Config {
		return New(name, nodetest.Read(nodeConfig(name, spec)), f.Env.Handlers).Unrendered()
	}

	must.NoError(t, drift.Ensure(t.Context(), a.Target("old", config("old")), drift.Options{}).Err)
	f.Restarts(t, "daemon-reload", "restart a.service")

	list, err := a.inventoryOf("old")
	must.NoError(t, err)

	return f, a, Tombstone(list, false).Unrendered(), config("new")
}

func TestAwaited_onlyWhileSomethingIsLeftToPrune(t *testing.T) {
	_, a, old, _ := leavingHost(t)

	if got := a.Awaited(t.Context(), old, []string{"new", "old"}); !slices.Equal(got, []string{"new"}) {
		t.Errorf("got %q", got)
	}

	pruned := Tombstone(&inventory.List{Name: "pruned"}, false).Unrendered()
	if got := a.Awaited(t.Context(), pruned, []string{"new"}); got != nil {
		t.Errorf("with nothing to prune: got %q", got)
	}
}

func TestRename_restartsNothing(t *testing.T) {
	f, a, old, renamed := leavingHost(t)

	for _, c := range []*Config{renamed, old} {
		a.Claims.Set(c.Name, c.Claimant())
		must.NoError(t, drift.Ensure(t.Context(), a.Target(c.Name, c), drift.Options{}).Err)
	}

	f.Restarts(t)
}
