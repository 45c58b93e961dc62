package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"os"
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

func TestPrune_resolvesAllPathsOnceForManyFiles(t *testing.T) {
	r, _ := newHostWithStoppedClock(t)

	var files []string
	for i := range 5 {
		files = append(files, fmt.Sprintf(`{type: file, params: {path: /etc/real/%d, content: text}}`, i))
	}

	r.converge(t, pruned("one", files...))

	deciders := map[*decider]int{}

	r.pruneWithHook(t, pruned("one"), func(run *Run, step string) {
		if strings.HasPrefix(step, "prune") {
			deciders[run.inventory.deciders.cached]++
		}
	})

	if len(deciders) != 2 || deciders[nil] != 1 {
		t.Errorf("the steps found the deciders %v, want none at first, and then always the same", deciders)
	}
}

func TestPrune_noticesASymlinkThatItHasRestored(t *testing.T) {
	r, _ := newHostWithStoppedClock(t)
	must.NoError(t, os.Symlink("real", r.Env.Root+"/etc/link"))

	r.converge(t, pruned("one", lastFile, `{type: file, params: {path: /etc/link, ensure: absent}}`))
	r.converge(t, pruned("one"), claimsThroughLink())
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
