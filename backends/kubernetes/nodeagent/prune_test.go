package nodeagent

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/test/nodetest"
)

// withFields returns a document with further fields in its spec.
func withFields(doc, fields string) string {
	return strings.Replace(doc, "spec: {", "spec: {"+fields+", ", 1)
}

func pruningDoc(name string) string { return withFields(nodetest.Doc(name, "one"), "prune: true") }

func (w *dirFixture) expectFiles(t *testing.T, want map[string]bool) {
	t.Helper()

	for name, exists := range want {
		if _, err := os.Stat(w.Env.Root + "/etc/" + name); (err == nil) != exists {
			t.Fatalf("/etc/%s: got %v, want it to exist: %t\n%s", name, err, exists, &w.log)
		}
	}
}

func TestAgent_prunesADeletedNodeConfig(t *testing.T) {
	w := newDirFixture(t)
	w.write(t, "a.yaml", pruningDoc("a"))
	w.write(t, "b.yaml", pruningDoc("b"))
	w.write(t, "c.yaml", nodetest.Doc("c", "one"))
	w.write(t, "d.yaml", nodetest.Doc("d", "one"))
	w.pass(t)

	w.remove(t, "a.yaml")
	w.remove(t, "c.yaml")
	w.later(t, 20*time.Second)
	w.expectFiles(t, map[string]bool{"a": true})

	w.later(t, time.Minute)
	w.expectFiles(t, map[string]bool{"a": false, "b": true, "c": true})

	if log := w.log.String(); !strings.Contains(log, `has orphaned objects" target=c objects=[/etc/c]`) {
		t.Errorf("got\n%s", log)
	}

	// The deletion happens while no agent runs.
	w.stop(t)
	w.remove(t, "b.yaml")
	w.later(t, time.Minute)
	w.expectFiles(t, map[string]bool{"b": false, "d": true})

	if got := strings.Join(w.states(t), " "); strings.Contains(got, "a.json") || strings.Contains(got, "b.json") {
		t.Errorf("statuses: %s", got)
	}
}

// stopping returns the context of an agent that has just received SIGTERM.
func stopping(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	return ctx
}

func TestAgent_leavesADeletionToTheNextAgentWhenItStops(t *testing.T) {
	w := newDirFixture(t)
	w.write(t, "a.yaml", nodetest.Doc("a", "one"))
	w.pass(t)

	lists, err := w.agent.runner.host.Inventories()
	if err != nil {
		t.Fatal(err)
	}

	w.remove(t, "a.yaml")
	w.agent.release(stopping(t), lists[0])
	w.stop(t)

	w.write(t, "b.yaml", nodetest.Doc("b", "one"))
	w.later(t, time.Minute)

	log := w.log.String()
	if strings.Contains(log, "level=ERROR") || strings.Count(log, "has orphaned objects") != 1 {
		t.Errorf("want one report and no error, got\n%s", log)
	}
}

func TestAgent_recordsTheEndOfPruningWhenItStops(t *testing.T) {
	w := newDirFixture(t)
	w.write(t, "a.yaml", pruningDoc("a"))
	w.write(t, "b.yaml", nodetest.Doc("b", "one"))
	w.pass(t)

	withoutPruning := *w.agent.catalog.entries["b"].config
	withoutPruning.Name = "a"

	w.agent.recordPruneSettings(stopping(t), &withoutPruning)
	w.stop(t)

	w.remove(t, "a.yaml")
	w.later(t, 2*time.Minute)
	w.expectFiles(t, map[string]bool{"a": true})
}

func TestAgent_prunesNothingAfterAnAccident(t *testing.T) {
	for name, accident := range map[string]func(*dirFixture){
		"an empty directory": func(w *dirFixture) {
			w.remove(t, "a.yaml")
			w.remove(t, "b.yaml")
		},
		"an empty file":  func(w *dirFixture) { w.write(t, "a.yaml", "") },
		"a broken file":  func(w *dirFixture) { w.write(t, "a.yaml", "{") },
		"another source": func(w *dirFixture) { w.settings.ConfigDir = t.TempDir(); w.write(t, "b.yaml", pruningDoc("b")) },
		"drift in Audit mode": func(w *dirFixture) {
			w.write(t, "a.yaml", withFields(nodetest.Doc("a", "other"), "prune: true, mode: Audit"))
			w.later(t, 10*time.Second)
			w.remove(t, "a.yaml")
		},
		"a suspension": func(w *dirFixture) {
			w.write(t, "a.yaml", withFields(pruningDoc("a"), "suspend: true"))
			w.later(t, 10*time.Second)
			w.remove(t, "a.yaml")
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newDirFixture(t)
			w.write(t, "a.yaml", pruningDoc("a"))
			w.write(t, "b.yaml", pruningDoc("b"))
			w.pass(t)

			accident(w)
			w.later(t, time.Minute)
			w.stop(t)
			w.later(t, time.Minute)

			w.expectFiles(t, map[string]bool{"a": true, "b": true})
		})
	}
}

func TestAgent_leavesTheSelector(t *testing.T) {
	const elsewhere = "nodeSelector: {matchLabels: {role: other}}"

	w := newDirFixture(t)
	w.settings.Facts = t.TempDir() + "/facts.yaml"

	if err := os.WriteFile(w.settings.Facts, []byte("node: {labels: {role: this}}"), 0o600); err != nil {
		t.Fatal(err)
	}

	w.write(t, "a.yaml", pruningDoc("a"))
	w.write(t, "b.yaml", nodetest.Doc("b", "one"))
	w.pass(t)

	w.write(t, "a.yaml", withFields(pruningDoc("a"), elsewhere))
	w.write(t, "b.yaml", withFields(nodetest.Doc("b", "one"), elsewhere))
	w.later(t, time.Minute)
	w.expectFiles(t, map[string]bool{"a": false, "b": true})

	if s := w.status(t, "b"); !strings.HasSuffix(s.Message, "; orphaned: /etc/b") {
		t.Errorf("got %+v", s)
	}
}

func TestAgent_Deleted_needsAllDocuments(t *testing.T) {
	w := newDirFixture(t)
	w.write(t, "a.yaml", pruningDoc("a"))
	w.later(t, time.Minute)

	if w.agent.Deleted("a") || !w.agent.Deleted("b") {
		t.Error("want only b to count as deleted")
	}

	w.write(t, "b.yaml", "{")
	w.later(t, time.Minute)

	if w.agent.Deleted("b") {
		t.Error("b may be in the broken file")
	}
}

func TestAgent_forgetsAnInventoryOnlyAfterItsTombstoneHasConverged(t *testing.T) {
	for _, obstacle := range []string{"none", "it exists", "it has failed", "another has run"} {
		w := newDirFixture(t)
		w.write(t, "a.yaml", pruningDoc("a"))
		w.pass(t)

		o := outcome{converged: obstacle != "it has failed"}
		o.Target = "a"
		o.config = w.agent.catalog.entries["a"].config
		o.config.Deleted = obstacle != "it exists"

		if obstacle == "another has run" {
			o.config = new(*o.config)
		}

		w.agent.removeTombstone(t.Context(), o)

		if lists, err := w.agent.runner.host.Inventories(); err != nil || (len(lists) == 0) != (obstacle == "none") {
			t.Errorf("%s: got %v, %v", obstacle, lists, err)
		}
	}
}

// An agent prunes what its own source no longer has.
func TestSourceName_tellsDirectoriesApart(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)

	var s settings

	s.Source = sourceDir
	s.ConfigDir = "configs"

	if got, want := s.sourceName(), sourceDir+":"+dir+"/configs"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// publishedLeftovers is a leftoverStore.
type publishedLeftovers struct {
	orphans map[string]v1alpha1.ObjectList
}

func (*publishedLeftovers) SetOrphaned(string, v1alpha1.ObjectList) {}

func (p *publishedLeftovers) SetOrphanedByDeletion(all map[string]v1alpha1.ObjectList) {
	p.orphans = all
}

func TestAgent_publishesWhatPruningHasKeptOfADeletedNodeConfig(t *testing.T) {
	w := newDirFixture(t)
	edit := func(path, content string) {
		if err := os.WriteFile(w.Env.Root+path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	w.write(t, "b.yaml", pruningDoc("b"))
	w.pass(t)

	w.write(t, "a.yaml", pruningDoc("a"))
	w.later(t, time.Minute)

	published := new(publishedLeftovers)
	w.agent.backend.leftovers = published

	w.remove(t, "a.yaml")
	w.later(t, 20*time.Second)
	edit("/etc/a", "theirs")
	w.later(t, time.Minute)

	for _, step := range []struct {
		change func()
		want   string
	}{
		{func() {}, "map[a:/etc/a]"},
		{func() { edit(inventory.ListPath("a.json"), "{") }, "map[a:/etc/a]"},
		{func() { _ = os.Remove(w.Env.Root + inventory.ListPath("a.json")) }, "map[]"},
	} {
		step.change()
		w.later(t, 2*orphansInterval)

		if got := fmt.Sprint(published.orphans); got != step.want {
			t.Fatalf("got %s, want %s\n%s", got, step.want, &w.log)
		}
	}
}

func TestAgent_acceptsOrphansOnRequest(t *testing.T) {
	w := newDirFixture(t)
	w.write(t, "a.yaml", nodetest.Doc("a", "one"))
	w.pass(t)

	moved := strings.Replace(nodetest.Doc("a", "one"), "/etc/a", "/etc/b", 1)
	keeping := strings.Replace(moved, "metadata: {", "metadata: {annotations: {"+v1alpha1.KeepAnnotation+": now}, ", 1)

	for i, doc := range []string{moved, keeping, withFields(moved, "prune: true")} {
		w.write(t, "a.yaml", doc)
		w.later(t, time.Minute)
		w.expectFiles(t, map[string]bool{"a": true, "b": true})

		if s := w.status(t, "a"); strings.Contains(s.Message, "orphaned") != (i == 0) {
			t.Errorf("step %d: got %+v", i, s)
		}
	}
}
