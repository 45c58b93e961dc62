package nodeagent

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestAgent_statusIsWrittenOnlyWhenItChanged(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "name: a", "name: a, generation: 7", 1))
	f.pass(t)
	digest := f.status(t, "a").TriggerDigest
	if !strings.HasPrefix(digest, "sha256:") || len(digest) != 71 {
		t.Errorf("digest %q", digest)
	}
	want := fmt.Sprintf(`{
  "formatVersion": 1,
  "lastRunTime": "2026-10-15T12:00:00Z",
  "lastResult": "success",
  "reason": "Applied",
  "changed": true,
  "restartPending": false,
  "message": "configuration applied; first run: /etc/a (value)",
  "observedGeneration": 7,
  "triggerDigest": %q
}
`, digest)
	got, err := os.ReadFile(filepath.Join(f.settings.StateDir, "a.json"))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("status (-want +got):\n%s", diff)
	}
	before := contract.Snapshot(t, f.settings.StateDir)
	f.later(t, time.Hour)
	f.stop(t)
	f.pass(t)
	before.Unchanged(t, f.settings.StateDir, "an hour of nothing to do, and a new agent")

	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "name: a", "name: a, generation: 8", 1))
	f.later(t, pollInterval)
	if s := f.status(t, "a"); s.ObservedGeneration != 8 || s.Changed || s.Message != "configuration in place" {
		t.Errorf("status of a new generation: %+v", s)
	}
}

func TestAgent_prunesStatuses(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", nodetest.Doc("b", "one"))
	f.pass(t)
	foreign := filepath.Join(f.settings.StateDir, "foreign.json")
	if err := os.WriteFile(foreign, []byte(`{"name":"no status"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	f.remove(t, "b.yaml")
	f.later(t, pollInterval)
	if diff := cmp.Diff([]string{"a.json", "foreign.json"}, f.states(t)); diff != "" {
		t.Errorf("statuses (-want +got):\n%s", diff)
	}
	if f.content(t, "b") != "one" {
		t.Error("what the NodeConfig did was undone")
	}
	f.stop(t)
	f.remove(t, "a.yaml")
	f.write(t, "broken.yaml", "a: [")
	f.pass(t)
	f.later(t, pollInterval)
	if diff := cmp.Diff([]string{"a.json", "foreign.json"}, f.states(t)); diff != "" {
		t.Errorf("statuses while a file is broken, which may hold a (-want +got):\n%s", diff)
	}
	f.remove(t, "broken.yaml")
	f.later(t, pollInterval)
	if diff := cmp.Diff([]string{"foreign.json"}, f.states(t)); diff != "" {
		t.Errorf("statuses (-want +got):\n%s", diff)
	}
}

func TestAgent_brokenStatusIsSetAside(t *testing.T) {
	for _, content := range []string{"", "{", `{"formatVersion":1,"lastResult":"success"}`, "null", `{"formatVersion":1,"lastRunTime":"2026-10-15T12:00:00Z","lastResult":"fine"}`} {
		f := newDirFixture(t)
		f.write(t, "a.yaml", nodetest.Doc("a", "one"))
		if err := os.MkdirAll(f.settings.StateDir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(f.settings.StateDir, "a.json"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		f.pass(t)
		if s := f.status(t, "a"); s.LastResult != v1alpha1.Success {
			t.Errorf("status %+v", s)
		}
		aside, err := os.ReadFile(filepath.Join(f.settings.StateDir, "a.json.broken"))
		if err != nil || string(aside) != content {
			t.Errorf("set aside: %q, %v; want %q", aside, err, content)
		}
		if !strings.Contains(f.log.String(), "a.json.broken") {
			t.Errorf("it was not logged:\n%s", &f.log)
		}
	}
}

// If the directory of statuses is removed, the next run creates it again.
func TestAgent_statusesAreRemoved(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)
	for name, makeAgain := range map[string]bool{"gone": false, "another in its place": true} {
		if err := os.RemoveAll(filepath.Dir(f.settings.StateDir)); err != nil {
			t.Fatal(err)
		}
		if makeAgain {
			if err := os.MkdirAll(f.settings.StateDir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		f.later(t, 10*time.Minute)
		if s := f.status(t, "a"); s.LastResult != v1alpha1.Success {
			t.Errorf("%s: status %+v", name, s)
		}
		if info, err := os.Stat(f.settings.StateDir); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: directory %v, %v", name, info.Mode(), err)
		}
	}
	if strings.Contains(f.log.String(), "ERROR") {
		t.Errorf("log:\n%s", &f.log)
	}
}

// Errors name a status by its path on this host.
func TestAgent_statusThatCannotBeWritten(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	file := filepath.Join(f.settings.StateDir, "a.json")
	if err := os.MkdirAll(file, 0o700); err != nil {
		t.Fatal(err)
	}
	f.pass(t)
	if got := f.log.String(); !strings.Contains(got, `"failed to write status" target=a err="write `+file+": ") {
		t.Errorf("log:\n%s", got)
	}
	if f.content(t, "a") != "one" {
		t.Error("the NodeConfig was not applied")
	}
}

// A NodeConfig can be edited between its change and its restart, while others run. The
// status must not claim that the edit was applied.
func TestAgent_editedBeforeItsRestart(t *testing.T) {
	f := newDirFixture(t)
	doc := strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {services: [a.service], ", 1)
	f.write(t, "a.yaml", doc)
	f.write(t, "b.yaml", nodetest.Doc("b", "one"))
	*f.Handler.Hold = func() {
		if f.Handler.Calls.Load() == 2 {
			f.write(t, "a.yaml", strings.Replace(doc, "one", "two", 1))
			f.clock = f.clock.Add(pollInterval)
		}
	}
	f.write(t, "c.yaml", nodetest.Doc("c", "one"))
	f.pass(t)
	first := f.status(t, "a")
	if got := f.content(t, "a"); got != "one" {
		t.Fatalf("the file holds %q before the run of the edit", got)
	}
	f.pass(t)
	if second := f.status(t, "a"); f.content(t, "a") != "two" || second.TriggerDigest == first.TriggerDigest {
		t.Errorf("the file holds %q; the status of the edit, %+v, was there before: %+v", f.content(t, "a"), second, first)
	}
}
