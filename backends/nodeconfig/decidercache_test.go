package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

// In these tests, /etc/link comes to lead to /etc/real while /etc/real/last is waiting to be pruned. From then on,
// another NodeConfig declares that file.
const (
	lastFile  = `{type: file, params: {path: /etc/real/last, content: text}}`
	firstFile = `{type: file, params: {path: /etc/real/first, content: text}}`
)

func claimsThroughLink() string {
	return nodeConfig("other", `suspend: true, type: file, params: {path: /etc/link/last, content: text}`)
}

// newHostWithStoppedClock returns a host that has the directory /etc/real, and a function that advances its clock.
func newHostWithStoppedClock(t *testing.T) (_ recipeHost, advance func(time.Duration)) {
	r := newRecipeHost(t)
	must.NoError(t, os.Mkdir(r.Env.Root+"/etc/real", 0o755))

	now := time.Now()
	r.Env.Now = func() time.Time { return now }

	return r, func(d time.Duration) { now = now.Add(d) }
}

// pruneWithHook applies doc beside claimsThroughLink, and calls before with the text of each step.
func (r recipeHost) pruneWithHook(t *testing.T, doc string, before func(run *Run, step string)) {
	t.Helper()

	docs := []plugin.Doc{nodetest.Document("one", doc), nodetest.Document("other", claimsThroughLink())}

	list, err := targets(t.Context(), r.Env, docs)
	must.NoError(t, err)

	run := list[0].(*Run)
	hook := func(_ context.Context, _ int, s drift.Step, done *drift.Outcome) error {
		if done == nil {
			before(run, s.Text)
		}

		return nil
	}

	must.NoError(t, drift.Ensure(t.Context(), run, drift.Options{Hook: hook}).Err)
}

func (r recipeHost) wantLastFile(t *testing.T) {
	t.Helper()

	if _, err := os.Stat(r.Env.Root + "/etc/real/last"); err != nil {
		t.Errorf("a file of another NodeConfig was pruned: %v", err)
	}
}

// The number of allocations stands for the work, because it does not depend on the load of the machine.
func TestPrune_workIsLinear(t *testing.T) {
	const (
		file      = `{type: file, params: {path: /etc/real/%d, content: text}}`
		moved     = `{type: file, params: {path: /etc/real/moved-%d, content: text}}`
		kept      = `{type: file, params: {path: /etc/real/kept-%d, content: text}}`
		directory = `{type: directory, params: {path: /etc/real/%d}}, {type: file, params: {path: /etc/real/%[1]d/file, content: text}}`
	)

	for name, tt := range map[string]struct{ before, after string }{
		"a file":      {kept + ", " + strings.Replace(file, "%d", "%[1]d", 1), kept},
		"a directory": {kept + ", " + strings.Replace(directory, "%d", "%[1]d", 1), kept},
		"a new path":  {file, moved},
	} {
		allocations := func(configs int) uint64 {
			r, _ := newHostWithStoppedClock(t)

			documents := func(resources string) (all []string) {
				for i := range configs {
					all = append(all, nodeConfig(fmt.Sprint("part-", i), "prune: true, resources: ["+fmt.Sprintf(resources, i)+"]"))
				}

				return all
			}

			r.converge(t, documents(tt.before)...)

			var before, after runtime.MemStats

			runtime.ReadMemStats(&before)
			r.converge(t, documents(tt.after)...)
			runtime.ReadMemStats(&after)

			if left, err := os.ReadDir(r.Env.Root + "/etc/real"); len(left) != configs || err != nil {
				t.Fatalf("%s: %d files are left of %d NodeConfigs, %v", name, len(left), configs, err)
			}

			return after.Mallocs - before.Mallocs
		}

		if few, many := allocations(5), allocations(40); many > 9*few {
			t.Errorf("%s for each NodeConfig: 5 need %d allocations, and 40 need %d", name, few, many)
		}
	}
}

// In each case, NodeConfig first has filled the cache by the time /etc/real/last gets another owner.
func TestPrune_noticesWhatHappenedSinceAnotherNodeConfig(t *testing.T) {
	const link = `{type: link, params: {path: /etc/link, target: real}}`

	symlink := func(t *testing.T, r recipeHost) { must.NoError(t, os.Symlink("real", r.Env.Root+"/etc/link")) }

	for name, tt := range map[string]struct {
		second    string // the spec of a NodeConfig that runs in between
		meanwhile func(*testing.T, recipeHost, *Applier)
	}{
		"a symlink of a resource": {second: "resources: [" + link + "]"},
		"a rollback after a failure": {
			second:    `type: file, params: {path: /etc/real/second, content: text, owner: nobody-at-all}`,
			meanwhile: func(t *testing.T, r recipeHost, _ *Applier) { symlink(t, r) },
		},
		"a rollback after a health check": {
			second:    `rollout: {}, type: file, params: {path: /etc/real/second, content: text}`,
			meanwhile: func(t *testing.T, r recipeHost, _ *Applier) { symlink(t, r) },
		},
		"a symlink of a restarted service": {
			second:    `services: [a.service], type: file, params: {path: /etc/real/second, content: text}`,
			meanwhile: func(t *testing.T, r recipeHost, _ *Applier) { symlink(t, r) },
		},
		"a new pass": {meanwhile: func(t *testing.T, r recipeHost, a *Applier) {
			symlink(t, r)
			a.BeginPass()
		}},
		"another holder of the lock": {meanwhile: func(t *testing.T, r recipeHost, a *Applier) {
			unlock, err := a.Tree.Lock(t.Context(), "another keel")
			must.NoError(t, err)
			defer unlock()

			symlink(t, r)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r, _ := newHostWithStoppedClock(t)
			r.converge(t, pruned("first", firstFile), pruned("one", lastFile))

			list, err := targets(t.Context(), r.Env, []plugin.Doc{
				nodetest.Document("first", pruned("first")),
				nodetest.Document("second", nodeConfig("second", cmp.Or(tt.second, "resources: ["+anchor+"]"))),
				nodetest.Document("one", pruned("one")),
				nodetest.Document("other", claimsThroughLink()),
			})
			must.NoError(t, err)

			ensure := func(i int) error { return drift.Ensure(t.Context(), list[i].(*Run), drift.Options{}).Err }

			must.NoError(t, ensure(0))

			if err := ensure(1); (err != nil) != strings.Contains(name, "failure") {
				t.Fatalf("the second NodeConfig returns %v", err)
			}

			if tt.meanwhile != nil {
				tt.meanwhile(t, r, list[0].(*Run).applier)
			}

			must.NoError(t, ensure(2))
			r.wantLastFile(t)
		})
	}
}

func TestPrune_removesAFileThatTwoNodeConfigsDropInOnePass(t *testing.T) {
	r, _ := newHostWithStoppedClock(t)

	r.converge(t, pruned("first", lastFile), pruned("second", lastFile))
	r.converge(t, pruned("first"), pruned("second"))

	if _, err := os.Stat(r.Env.Root + "/etc/real/last"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file remains: %v", err)
	}
}

func TestPrune_noticesASymlinkThatItHasRestored(t *testing.T) {
	r, _ := newHostWithStoppedClock(t)
	must.NoError(t, os.Symlink("real", r.Env.Root+"/etc/link"))

	r.converge(t, pruned("one", lastFile, `{type: file, params: {path: /etc/link, ensure: absent}}`))
	r.converge(t, pruned("one"), claimsThroughLink())
	r.wantLastFile(t)
}

func TestPrune_noticesASymlinkOfAnUndoScript(t *testing.T) {
	r, _ := newHostWithStoppedClock(t)

	command := `{name: link, type: command, params: {command: touch etc/done, creates: /etc/done, undo: "ln -sfn real etc/link"}}`

	r.converge(t, pruned("first", command), pruned("one", lastFile))
	r.converge(t, pruned("first"), pruned("one"), claimsThroughLink())
	r.wantLastFile(t)
}

func TestPrune_noticesASymlinkOfAResource(t *testing.T) {
	r, _ := newHostWithStoppedClock(t)

	// The old declaration of /etc/real/first is pruned before the command, because the command watches it.
	first := `{name: first, type: file, params: {path: /etc/real/first, content: text}}`
	r.converge(t, pruned("one", lastFile, first))

	moved := strings.Replace(first, "real/first", "moved", 1)
	command := `{name: link, type: command, params: {command: "ln -sfn real etc/link", onChange: first}}`

	r.converge(t, pruned("one", moved, command), claimsThroughLink())
	r.wantLastFile(t)
}

// deferredFile is a handler whose objects are pruned after the host lock has been released.
type deferredFile struct{ file.Handler }

func (deferredFile) Name() string { return "deferred" }

func (deferredFile) IsSuperseded(handler.Request) (bool, error) { return false, errors.ErrUnsupported }

func TestPrune_noticesASymlinkOfAnotherProgram(t *testing.T) {
	for _, tt := range []struct {
		name    string
		last    string
		elapsed time.Duration
	}{
		{"after some time", lastFile, maxDeciderAge},
		{"after the lock was released", strings.Replace(lastFile, "file", "deferred", 1), 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, advance := newHostWithStoppedClock(t)
			r.Env.Handlers.Register("deferred", deferredFile{file.New()})
			r.converge(t, pruned("one", tt.last, firstFile))

			r.pruneWithHook(t, pruned("one"), func(_ *Run, step string) {
				if step == "prune /etc/real/last" {
					must.NoError(t, os.Symlink("real", r.Env.Root+"/etc/link"))
					advance(tt.elapsed)
				}
			})

			r.wantLastFile(t)
		})
	}
}
