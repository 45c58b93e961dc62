package contract

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

func (hs *handlers) replaceable(t *testing.T) {
	// A handler whose objects do not depend on its parameters, such as the time zone, has no others.
	choosesObjects := func(g Good) bool {
		return !slices.EqualFunc(hs.make(t).Describe(g.Params).Objects, hs.make(t).Describe(nil).Objects, func(a, b handler.Object) bool {
			return a.ID == b.ID && a.Script == nil
		})
	}
	hasReplacement := func(g Good) bool { return g.Replacement != nil && !g.Met }

	if slices.ContainsFunc(hs.Good, choosesObjects) && !slices.ContainsFunc(hs.Good, hasReplacement) {
		t.Error("no good case that changes the machine has a Replacement")
	}
}

func (hs *handlers) objects(t *testing.T, g Good) {
	h := hs.New()
	_, undoes := h.(handler.Undoer)
	_, restores := h.(handler.Restorer)

	if undoes && restores {
		t.Error("the handler is both an Undoer and a Restorer")
	}

	for _, o := range handler.Describe(h, g.Params).Objects {
		if o.Script != nil && !undoes {
			t.Error("it has a Script, but the handler is no Undoer")
		}

		again := slices.DeleteFunc(handler.Describe(h, o.Params).Objects, func(other handler.Object) bool {
			return other.ID.Kind != o.ID.Kind // it may need those
		})

		if diff := cmp.Diff([]handler.Object{o}, again); diff != "" {
			t.Errorf("the Params of %s describe something else (-want +got):\n%s", o.ID, diff)
		}
	}
}

func (hs *handlers) removed(t *testing.T, g Good) {
	m := hs.prepare(t, g)
	before := m.fields(t, g)

	hs.declare(t, m, "the change", resources{"sample": m.params})
	hs.declare(t, m, "the pruning", nil)

	if diff := cmp.Diff(before, m.fields(t, g)); diff != "" {
		t.Errorf("the removed resource is not pruned (-before +after):\n%s", diff)
	}
}

func (hs *handlers) replaced(t *testing.T, g Good) {
	m := hs.prepare(t, g)
	before := m.fields(t, g)

	replacement := maps.Clone(m.params)
	maps.Copy(replacement, g.Replacement)

	// Under the same name, another script would be an edit.
	name := "sample"
	if slices.ContainsFunc(m.handler.Describe(m.params).Objects, func(o handler.Object) bool { return o.Script != nil }) {
		name = "other"
	}

	hs.declare(t, m, "the change", resources{"sample": m.params})
	hs.declare(t, m, "the replacement", resources{name: replacement})

	if diff := cmp.Diff(before, m.fields(t, g)); diff != "" {
		t.Errorf("the replaced resource is not pruned (-before +after):\n%s", diff)
	}
}

// fields returns what the handler observes, by the paths of the fields, as far as pruning must restore it.
func (m machine) fields(t *testing.T, g Good) map[string]string {
	t.Helper()

	declared, observed, err := m.observe(t.Context(), t)
	if err != nil {
		t.Fatal(err)
	}

	fields := map[string]string{}

	for _, f := range drift.Compare(declared, observed) {
		switch field := f.Path.String(); {
		case slices.Contains(g.Kept, field):
		case g.Inexact:
			fields[field] = fmt.Sprint(f.Verdict)
		default:
			fields[field] = fmt.Sprint(f.Verdict, ": ", f.Observed)
		}
	}

	return fields
}

// resources has the parameters of resources by their names.
type resources map[string]map[string]string

// observed returns all that the handler observes, as one text.
func (m machine) observed(t *testing.T) string { return fmt.Sprint(m.fields(t, Good{})) }

// declare applies the machine's one NodeConfig, which prunes. what names that change in messages.
func (hs *handlers) declare(t *testing.T, m machine, what string, declared resources) {
	t.Helper()

	if hs.Kind.Targets == nil {
		t.Fatal("the suite needs Kind: nodeconfig.Kind()")
	}

	env := plugin.Env{
		Root:     m.root,
		Handlers: plugin.NewRegistry[handler.Handler]("type"),
		Log:      slog.New(slog.DiscardHandler),
		Now:      time.Now,
		Note:     func(_, sentence string) { t.Logf("noted: %s", sentence) },
	}
	env.Handlers.Register(m.handler.Name(), m.handler)
	env.Handlers.Register(placeholder{}.Name(), placeholder{})

	docs := []plugin.Doc{m.nodeConfig(t, declared)}
	before := m.observed(t)

	for _, isRepeated := range []bool{false, true} {
		witness := &historyWitness{machine: m}
		env.Run = witness
		env.Recorder = witness

		targets, err := hs.Kind.Targets(t.Context(), env, docs)
		if err != nil {
			t.Fatal(err)
		}

		res := drift.Ensure(t.Context(), targets[0].(drift.Planner), drift.Options{})
		if res.Err != nil {
			t.Fatalf("apply %v: %v", declared, res.Err)
		}
		if isRepeated && res.Changed {
			t.Errorf("applying %v again changes the machine", declared)
		}

		after := m.observed(t)
		witness.check(t, what, after != before)
		before = after
	}
}

func (m machine) nodeConfig(t *testing.T, declared resources) plugin.Doc {
	t.Helper()

	type object = map[string]any

	list := []object{{"type": placeholder{}.Name()}}
	for name, params := range declared {
		for _, watched := range m.handler.Describe(params).Watches {
			list = append(list, object{"name": watched, "type": placeholder{}.Name()})
		}

		list = append(list, object{"name": name, "type": m.handler.Name(), "params": params})
	}

	text, err := json.Marshal(object{
		"apiVersion": "keel.tlspu.io/v1alpha1",
		"kind":       "NodeConfig",
		"metadata":   object{"name": "sample"},
		"spec":       object{"prune": true, "resources": list},
	})
	if err != nil {
		t.Fatal(err)
	}

	value, err := document.ReadOne(text)
	if err != nil {
		t.Fatal(err)
	}

	return plugin.Doc{Source: "sample", Value: value}
}

// A placeholder does nothing. A NodeConfig needs one resource.
type placeholder struct{}

func (placeholder) Name() string { return "placeholder" }

func (placeholder) Params() []handler.Param { return nil }

func (placeholder) Describe(map[string]string) handler.Resource { return handler.Resource{} }

func (placeholder) Validate(map[string]string) error { return nil }

func (placeholder) Observe(context.Context, handler.Request) (declared, observed drift.State, err error) {
	return nil, nil, nil
}

func (placeholder) Ensure(context.Context, handler.Call) (changed bool, err error) { return false, nil }
