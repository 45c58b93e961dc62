package nodeconfig

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// firewall is a third party's handler, with nothing but what the comments of Describer and Undoer ask for.
type firewall struct{ open map[string]bool }

func (firewall) Name() string { return "port" }

func (firewall) Validate(map[string]string) error { return nil }

func (firewall) Params() []handler.Param {
	return []handler.Param{{Name: "port", Kind: "int"}, {Name: "record", Kind: "path"}}
}

func (firewall) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{ID: handler.Claim{Kind: "port", Name: params["port"]}})
}

func (f firewall) Observe(_ context.Context, req handler.Request) (declared, observed drift.State, err error) {
	field := drift.Path{"open"}

	return drift.State{{Path: field, Value: true}}, drift.State{{Path: field, Value: f.open[req.Params["port"]]}}, nil
}

func (f firewall) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	changed = !f.open[c.Params["port"]]
	f.open[c.Params["port"]] = true

	if file := c.Params["record"]; file != "" {
		_, err = c.Tree.Put(ctx, file, strings.NewReader("open"), host.Attr{})
	}

	return changed, err
}

func (f firewall) Undo(_ context.Context, c handler.Call) error {
	delete(f.open, c.Params["port"])
	return nil
}

func (f firewall) expect(t *testing.T, want ...string) {
	t.Helper()

	if diff := cmp.Diff(want, slices.Sorted(maps.Keys(f.open))); diff != "" {
		t.Errorf("open ports (-want +got):\n%s", diff)
	}
}

func newFirewallHost(t *testing.T) (recipeHost, firewall) {
	r := newRecipeHost(t)
	f := firewall{open: map[string]bool{}}
	r.Env.Handlers.Register(f.Name(), f)

	return r, f
}

const (
	telnetPort = `{type: port, params: {port: "23"}}`
	httpPort   = `{type: port, params: {port: "80"}}`
)

func TestPrune_undoesAReplacedObject(t *testing.T) {
	w, f := newFirewallHost(t)

	w.converge(t, pruned("one", telnetPort))
	w.converge(t, pruned("one", httpPort))
	f.expect(t, "80")

	w.converge(t, pruned("one"))
	f.expect(t)
}

func TestPrune_leavesOnlyTheSameObjectToOthers(t *testing.T) {
	w, f := newFirewallHost(t)

	w.converge(t, pruned("one", telnetPort, httpPort), pruned("two", httpPort))
	w.converge(t, pruned("one"), pruned("two", httpPort))
	f.expect(t, "80")
}

func TestPrune_doesNotUndoARepair(t *testing.T) {
	w, f := newFirewallHost(t)

	f.open["80"] = true
	w.converge(t, pruned("one", httpPort))

	clear(f.open)
	w.converge(t, pruned("one", httpPort))

	w.converge(t, pruned("one"))
	f.expect(t, "80")
}

func TestPrune_restoresTheFilesOfAnUndoer(t *testing.T) {
	w, f := newFirewallHost(t)

	w.converge(t, pruned("one", `{type: port, params: {port: "23", record: /etc/rule}}`))
	w.converge(t, pruned("one"))

	f.expect(t)
	w.expect(t, "/etc/rule", "")
}
