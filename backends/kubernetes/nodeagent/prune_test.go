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
	"github.com/tlspu/keel/test/support/nodetest"
)

// withFields returns a document with further fields in its spec.
func withFields(doc, fields string) string {
	return strings.Replace(doc, "spec: {", "spec: {"+fields+", ", 1)
}

func pruningDoc(name string) string { return withFields(nodetest.Doc(name, "one"), "prune: true") }

func (f *dirFixture) expectFiles(t *testing.T, want map[string]bool) {
	t.Helper()

	for name, exists := range want {
		if _, err := os.Stat(f.Env.Root + "/etc/" + name); (err == nil) != exists {
			t.Fatalf("/etc/%s: got %v, want it to exist: %t\n%s", name, err, exists, &f.log)
		}
	}
}

func TestAgent_prunesADeletedNodeConfig(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", pruningDoc("a"))
	f.write(t, "b.yaml", pruningDoc("b"))
	f.write(t, "c.yaml", nodetest.Doc("c", "one"))
	f.write(t, "d.yaml", nodetest.Doc("d", "one"))
	f.pass(t)

	f.remove(t, "a.yaml")
	f.remove(t, "c.yaml")
	f.later(t, 20*time.Second)
	f.expectFiles(t, map[string]bool{"a": true})

	f.later(t, time.Minute)
	f.expectFiles(t, map[string]bool{"a": false, "b": true, "c": true})

	if log := f.log.String(); !strings.Contains(log, `has orphaned objects" target=c objects=[/etc/c]`) {
		t.Errorf("got\n%s", log)
	}

	// The deletion happens while no agent runs.
	f.stop(t)
	f.remove(t, "b.yaml")
	f.later(t, time.Minute)
	f.expectFiles(t, map[string]bool{"b": false, "d": true})

	if got := strings.Join(f.states(t), " "); strings.Contains(got, "a.json") || strings.Contains(got, "b.json") {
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
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)

	lists, err := f.agent.runner.host.Inventories()
	if err != nil {
		t.Fatal(err)
	}

	f.remove(t, "a.yaml")
	f.agent.release(stopping(t), lists[0])
	f.stop(t)

	f.write(t, "b.yaml", nodetest.Doc("b", "one"))
	f.later(t, time.Minute)

	log := f.log.String()
	if strings.Contains(log, "level=ERROR") || strings.Count(log, "has orphaned objects") != 1 {
		t.Errorf("want one report and no error, got\n%s", log)
	}
}

func TestAgent_recordsTheEndOfPruningWhenItStops(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", pruningDoc("a"))
	f.write(t, "b.yaml", nodetest.Doc("b", "one"))
	f.pass(t)

	withoutPruning := *f.agent.catalog.entries["b"].document
	withoutPruning.Name = "a"

	f.agent.recordPruneSettings(stopping(t), &withoutPruning)
	f.stop(t)

	f.remove(t, "a.yaml")
	f.later(t, 2*time.Minute)
	f.expectFiles(t, map[string]bool{"a": true})
}

func TestAgent_prunesNothingAfterAnAccident(t *testing.T) {
	for name, accident := range map[string]func(*dirFixture){
		"an empty directory": func(f *dirFixture) {
			f.remove(t, "a.yaml")
			f.remove(t, "b.yaml")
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

	f := newLabelledFixture(t)
	f.write(t, "a.yaml", pruningDoc("a"))
	f.write(t, "b.yaml", nodetest.Doc("b", "one"))
	f.pass(t)

	f.write(t, "a.yaml", withFields(pruningDoc("a"), elsewhere))
	f.write(t, "b.yaml", withFields(nodetest.Doc("b", "one"), elsewhere))
	f.later(t, time.Minute)
	f.expectFiles(t, map[string]bool{"a": false, "b": true})

	if s := f.status(t, "b"); !strings.HasSuffix(s.Message, "; orphaned: /etc/b") {
		t.Errorf("got %+v", s)
	}
}

func TestAgent_Deleted_needsAllDocuments(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", pruningDoc("a"))
	f.later(t, time.Minute)

	if f.agent.Deleted("a") || !f.agent.Deleted("b") {
		t.Error("want only b to count as deleted")
	}

	f.write(t, "b.yaml", "{")
	f.later(t, time.Minute)

	if f.agent.Deleted("b") {
		t.Error("b may be in the broken file")
	}
}

func TestAgent_forgetsAnInventoryOnlyAfterItsTombstoneHasConverged(t *testing.T) {
	for _, obstacle := range []string{"none", "it exists", "it has failed", "another has run"} {
		f := newDirFixture(t)
		f.write(t, "a.yaml", pruningDoc("a"))
		f.pass(t)

		o := outcome{converged: obstacle != "it has failed"}
		o.Target = "a"
		o.document = f.agent.catalog.entries["a"].document
		o.document.Deleted = obstacle != "it exists"

		if obstacle == "another has run" {
			o.document = new(*o.document)
		}

		f.agent.removeTombstone(t.Context(), o)

		if lists, err := f.agent.runner.host.Inventories(); err != nil || (len(lists) == 0) != (obstacle == "none") {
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
	f := newDirFixture(t)
	edit := func(path, content string) {
		if err := os.WriteFile(f.Env.Root+path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	f.write(t, "b.yaml", pruningDoc("b"))
	f.pass(t)

	f.write(t, "a.yaml", pruningDoc("a"))
	f.later(t, time.Minute)

	published := new(publishedLeftovers)
	f.agent.backend.leftovers = published

	f.remove(t, "a.yaml")
	f.later(t, 20*time.Second)
	edit("/etc/a", "theirs")
	f.later(t, time.Minute)

	for _, step := range []struct {
		change func()
		want   string
	}{
		{func() {}, "map[a:/etc/a]"},
		{func() { edit(inventory.ListPath("a.json"), "{") }, "map[a:/etc/a]"},
		{func() { _ = os.Remove(f.Env.Root + inventory.ListPath("a.json")) }, "map[]"},
	} {
		step.change()
		f.later(t, 2*orphansInterval)

		if got := fmt.Sprint(published.orphans); got != step.want {
			t.Fatalf("got %s, want %s\n%s", got, step.want, &f.log)
		}
	}
}

func TestAgent_acceptsOrphansOnRequest(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)

	moved := strings.Replace(nodetest.Doc("a", "one"), "/etc/a", "/etc/b", 1)
	keeping := strings.Replace(moved, "metadata: {", "metadata: {annotations: {"+v1alpha1.KeepAnnotation+": now}, ", 1)

	for i, doc := range []string{moved, keeping, withFields(moved, "prune: true")} {
		f.write(t, "a.yaml", doc)
		f.later(t, time.Minute)
		f.expectFiles(t, map[string]bool{"a": true, "b": true})

		if s := f.status(t, "a"); strings.Contains(s.Message, "orphaned") != (i == 0) {
			t.Errorf("step %d: got %+v", i, s)
		}
	}
}
