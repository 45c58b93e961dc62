package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/nodetest"
)

// A counter is a handler that changes nothing and counts its runs.
type counter struct {
	nodetest.Setting
	runs   *atomic.Int64
	newest *atomic.Value // "value" of the last run
}

func (counter) Name() string { return "counter" }

func (counter) Validate(map[string]string) error { return nil }

func (counter) Describe(map[string]string) handler.Resource { return handler.Resource{} }

func (c counter) Observe(_ context.Context, r handler.Request) (declared, observed drift.State, err error) {
	c.runs.Add(1)
	c.newest.Store(r.Params["value"])
	return nil, nil, nil
}

// raced reports whether the race detector is on, which makes everything several times
// slower.
func raced() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "-race" && s.Value == "true" })
}

// used returns the CPU time of this process.
func used(t *testing.T) time.Duration {
	t.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// With ten thousand NodeConfigs an agent starts quickly, is idle at rest, needs little
// memory, and applies one edit.
func TestCluster_tenThousandNodeConfigs(t *testing.T) {
	f := newKubeFixture(t, kubetest.Start(t, kubetest.Options{}))
	number, mine := 10_000, 100
	if raced() {
		number = 2_000
	}
	c := counter{f.Handler, new(atomic.Int64), new(atomic.Value)}
	f.Env.Handlers.Register("counter", c)
	f.settings.DefaultInterval = 10 * time.Hour
	start := time.Now()
	f.fill(t, number, func(i int) body {
		spec := body{"type": "counter", "params": body{"value": "x"}}
		if i >= mine {
			spec["nodeSelector"] = body{"matchLabels": body{"role": "db"}}
		}
		return spec
	})
	t.Logf("%d NodeConfigs created in %s", number, time.Since(start).Round(time.Millisecond))
	memory, start := heap(), time.Now()
	f.start(t)
	took := func(what string, most time.Duration, ok func() bool) {
		t.Helper()
		f.until(t, what, ok)
		passed := time.Since(start)
		t.Logf("%s: after %s", what, passed.Round(time.Millisecond))
		if passed > most {
			t.Errorf("%s: after %s, want %s at most", what, passed, most)
		}
	}
	took(fmt.Sprintf("the first runs, of %d for this node", mine), 30*time.Second, func() bool { return c.runs.Load() == int64(mine) })

	// After the runs, the agent is still busy sending their statuses.
	f.until(t, "the agent comes to rest", func() bool {
		const window = 4 * time.Second

		cpu := used(t)
		timer := time.NewTimer(window)
		<-timer.C

		share := float64(used(t)-cpu) / float64(window)
		t.Logf("%.2f of a CPU", share)

		return share <= 0.3
	})

	needs := heap() - memory
	t.Logf("at rest: %.1f MiB, %d bytes a NodeConfig", float64(needs)/(1<<20), needs/int64(number))
	if needs > 100<<20 {
		t.Errorf("at rest it needs %d MiB", needs>>20)
	}
	if n := c.runs.Load(); n != int64(mine) {
		t.Errorf("%d runs at rest", n-int64(mine))
	}

	start = time.Now()
	f.do(t, http.MethodPatch, nodeConfigs+"/many-7", body{"spec": body{"interval": "10s", "params": body{"value": "edited"}}})
	took("an edit, which is spread over a second", 15*time.Second, func() bool { return c.newest.Load() == "edited" })

	before := c.runs.Load()
	start = time.Now()
	f.do(t, http.MethodPatch, "/api/v1/nodes/"+f.node, body{"metadata": body{"labels": body{"role": "db"}}})
	took("the first runs of all, by a label", time.Minute, func() bool { return c.runs.Load()-before >= int64(number-mine) })
	t.Logf("with all of them: %.1f MiB", float64(heap()-memory)/(1<<20))
	// Sending ten thousand statuses takes minutes, so the agent is stopped first.
	if err := f.stop(); err != nil && !strings.Contains(err.Error(), "not sent") {
		t.Error(err)
	}
	f.stop = func() error { return nil }
}

// fill creates many NodeConfigs at once, on a server for this test alone.
func (f *kubeFixture) fill(t *testing.T, number int, spec func(i int) body) {
	t.Helper()
	var making sync.WaitGroup
	numbers := make(chan int)
	errs := make(chan error, 16)
	for range 16 {
		making.Go(func() {
			var failed error
			for i := range numbers {
				failed = errors.Join(failed, f.server.Do(t.Context(), f.server.Admin(), http.MethodPost, nodeConfigs, body{
					"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": body{"name": fmt.Sprintf("many-%d", i)}, "spec": spec(i),
				}, nil))
			}
			errs <- failed
		})
	}
	for i := range number {
		numbers <- i
	}
	close(numbers)
	making.Wait()
	close(errs)
	for err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// After a deletion nothing is left: no watch, no series, no entry.
func TestCluster_deletionLeavesNothing(t *testing.T) {
	w := newDebugFixture(t, kubetest.Shared(t))
	w.start(t)
	w.pass(t)
	before := runtime.NumGoroutine()
	const number = 20
	name := func(i int) string { return fmt.Sprintf("gone-%d", i) }
	for round := range 3 {
		for i := range number {
			w.object(t, "configmaps/"+name(i), body{"data": body{"text": fmt.Sprint(round)}})
			w.apply(t, name(i), body{
				"type": "setting", "params": body{"path": "/etc/" + name(i), "value": "{{ .ConfigMaps.it.text }}"},
				"configMaps": []body{{"namespace": "default", "name": name(i), "as": "it"}},
			})
		}
		w.pass(t)
		for i := range number {
			w.until(t, "what it reads", func() bool { v, _ := w.find("configmaps/" + name(i)); return v != "" })
		}
		w.pass(t)
		w.after(t, maxSpread)
		for i := range number {
			w.until(t, "the file", func() bool { return w.content(name(i)) == fmt.Sprint(round) })
			w.do(t, http.MethodDelete, nodeConfigs+"/"+name(i), nil)
		}
		w.pass(t)
	}
	w.until(t, "the end of all watches", func() bool { return runtime.NumGoroutine() <= before+number/2 })
	for i := range number {
		if got := w.metric(t, fmt.Sprintf("keel_nodeconfig_success{nodeconfig=%q}", name(i))); got != "" {
			t.Errorf("%s has a series", name(i))
		}
	}
	if err := w.stop(); err != nil {
		t.Error(err)
	}
	if n := len(w.agent.scheduler.states); n != 1 {
		t.Errorf("%d entries, want that of %s", n, sentinel)
	}
}
