package nodeagent

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/nodetest"
)

// A scripted source returns the changes that a test sets, and counts how often it is
// read.
type scripted struct {
	source.Source
	fresh source.Changes
	reads int
}

func (s *scripted) Changes(context.Context) (c source.Changes, err error) {
	s.reads++
	c, s.fresh = s.fresh, c
	return c, nil
}

// useScriptedSource replaces the source of a new agent.
func (f *dirFixture) useScriptedSource(t *testing.T) *scripted {
	t.Helper()
	f.pass(t)
	s := &scripted{Source: f.agent.catalog.source}
	f.agent.catalog.source = s
	return s
}

// declared returns a NodeConfig for a file with that value.
func (f *dirFixture) declared(name, value string) *nodeconfig.Document {
	return nodeconfig.New(name, nodetest.Read(nodetest.Doc(name, value)), f.Env.Handlers)
}

// After a change of one NodeConfig only that one runs. The cost of a refresh does not
// grow with the number of NodeConfigs.
func TestAgent_costDependsOnWhatChanged(t *testing.T) {
	const perRun = 2 // a dry run observes the host, and the draft of it

	// cost returns the allocations of a pass after a change, and the runs in it.
	cost := func(t *testing.T, others int, change func(f *dirFixture, i int) source.Changes) (allocations float64, runs int64) {
		w := newDirFixture(t)
		w.settings.DryRun = true
		g := w.useScriptedSource(t)
		for i := range others {
			g.fresh.Updated = append(g.fresh.Updated, w.declared(fmt.Sprint("other-", i), "x"))
		}
		w.pass(t)
		if n := w.observations() / perRun; n != int64(others) {
			t.Fatalf("%d runs of %d", n, others)
		}
		const times = 50
		i := 0
		allocations = testing.AllocsPerRun(times, func() {
			i++
			g.fresh = change(w, i)
			w.pass(t)
		})
		return allocations, w.observations() / perRun / (times + 1)
	}
	for _, tt := range []struct {
		name   string
		change func(w *dirFixture, i int) source.Changes
		runs   int64
	}{
		{"nothing", func(*dirFixture, int) source.Changes { return source.Changes{} }, 0},
		{"an edit", func(w *dirFixture, i int) source.Changes {
			c := w.declared("other-7", "edited")
			c.Generation = int64(i)
			return source.Changes{Updated: []*nodeconfig.Document{c}}
		}, 1},
		{"a new one", func(w *dirFixture, i int) source.Changes {
			return source.Changes{Updated: []*nodeconfig.Document{w.declared(fmt.Sprint("new-", i), "x")}}
		}, 1},
		{"a deleted one", func(_ *dirFixture, i int) source.Changes {
			return source.Changes{Deleted: []string{fmt.Sprint("other-", i)}}
		}, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			few, _ := cost(t, 60, tt.change)
			many, runs := cost(t, 1000, tt.change)
			t.Logf("%.0f allocations beside 60, %.0f beside 1000", few, many)
			if many > 1.2*few+10 {
				t.Errorf("%.0f allocations beside 60 NodeConfigs, %.0f beside 1000", few, many)
			}
			if runs != tt.runs {
				t.Errorf("%d runs, want %d", runs, tt.runs)
			}
		})
	}
}

// A recordingHandler records how often the source was read when it observes.
type recordingHandler struct {
	nodetest.Setting
	source *scripted
	saw    map[string][]int
}

func (recordingHandler) Name() string { return "witness" }

func (h recordingHandler) Observe(ctx context.Context, r handler.Request) (declared, observed drift.State, err error) {
	path := r.Params["path"]
	h.saw[path] = append(h.saw[path], h.source.reads)
	return h.Setting.Observe(ctx, r)
}

// The source is read between two runs, and never during one: all observations of a run
// are for the same content.
func TestAgent_readsTheSourceBetweenRuns(t *testing.T) {
	f := newDirFixture(t)
	g := f.useScriptedSource(t)
	h := recordingHandler{f.Handler, g, map[string][]int{}}
	f.Env.Handlers.Register("witness", h)
	*f.Handler.Hold = func() { f.clock = f.clock.Add(2 * pollInterval) } // the next read is overdue
	for _, name := range []string{"a", "b", "c"} {
		text := strings.Replace(nodetest.Doc(name, "x"), "type: setting", "type: witness", 1)
		g.fresh.Updated = append(g.fresh.Updated, nodeconfig.New(name, nodetest.Read(text), f.Env.Handlers))
	}
	f.pass(t)
	if diff := cmp.Diff(map[string][]int{"/etc/a": {1, 1, 1}, "/etc/b": {2, 2, 2}, "/etc/c": {3, 3, 3}}, h.saw); diff != "" {
		t.Errorf("reads of the source at each observation (-want +got):\n%s", diff)
	}
}
