package nodeagent

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/handler"
	filehandler "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/nodetest"
)

// purger returns a fixture with the directory handler and unowned files in /etc/jobs.
func purger(t *testing.T, names ...string) *dirFixture {
	f := newDirFixture(t)
	f.Env.Handlers.Register("directory", filehandler.NewDirectory(
		func(_ context.Context, _ handler.Request, files []string) ([]string, error) { return files, nil }))
	if err := os.MkdirAll(filepath.Join(f.Env.Root, "etc/jobs"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		f.edit(t, "jobs/"+name, "by hand")
	}
	return f
}

func purge(name string) string {
	return strings.NewReplacer("type: setting", "type: directory", "/etc/"+name, "/etc/jobs", "value", "purge", "x", `"true"`).Replace(nodetest.Doc(name, "x"))
}

func (f *dirFixture) jobs(t *testing.T) (names string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(f.Env.Root, "etc/jobs"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names += e.Name() + " "
	}
	return names
}

// The NodeConfig for a file that exists may come after the one that purges its directory.
func TestAgent_purgeWaitsForOtherNodeConfigs(t *testing.T) {
	w := purger(t, "a", "b", "old")
	w.write(t, "p.yaml", purge("p"))
	w.pass(t)
	for _, name := range []string{"a", "b"} {
		w.later(t, 20*time.Second)
		if got, want := w.jobs(t), "a b old "; got != want {
			t.Fatalf("before %s came: %q, want %q", name, got, want)
		}
		w.write(t, name+".yaml", strings.Replace(nodetest.Doc(name, "one"), "/etc/", "/etc/jobs/", 1))
		w.later(t, pollInterval)
	}
	if got := w.log.String(); !strings.Contains(got, "run deferred") || strings.Contains(got, "run failed") {
		t.Errorf("the log has no wait, or an error:\n%s", got)
	}
	w.later(t, 40*time.Second)
	if got, want := w.jobs(t), "a b "; got != want {
		t.Errorf("after that: %q, want %q", got, want)
	}
	w.edit(t, "jobs/new", "by hand")
	w.later(t, w.settings.DefaultInterval)
	if got, want := w.jobs(t), "a b "; got != want {
		t.Errorf("a later file: %q, want %q", got, want)
	}
	w.remove(t, "a.yaml") // and comes back under another name
	w.edit(t, "jobs/new", "by hand")
	w.later(t, pollInterval)
	w.loop.Wake("p")
	w.later(t, 20*time.Second)
	if got, want := w.jobs(t), "a b new "; got != want {
		t.Errorf("soon after a NodeConfig was deleted: %q, want %q", got, want)
	}
}

// A command that purges while no agent runs learns from the last one that others exist.
func TestAgent_leavesItsClaims(t *testing.T) {
	w := purger(t)
	w.write(t, "a.yaml", nodetest.Doc("a", "one"))
	w.pass(t)
	file := filepath.Join(w.Env.Root, claims.File)
	if err := os.Remove(file); err != nil { // by hand
		t.Fatal(err)
	}
	w.later(t, w.settings.DefaultInterval)
	w.stop(t)
	got, err := os.ReadFile(file)
	if want := `{"formatVersion":1,"nodeConfigs":[{"name":"a","claims":[{"kind":"path","name":"/etc/a"}]}]}` + "\n"; string(got) != want || err != nil {
		t.Errorf("recorded %s, %v, want %s", got, err, want)
	}
	w = purger(t)
	w.settings.DryRun = true
	w.write(t, "a.yaml", nodetest.Doc("a", "one"))
	w.pass(t)
	if _, err := os.Stat(filepath.Join(w.Env.Root, "var")); err == nil {
		t.Error("a dry run recorded claims")
	}
}

// An older NodeConfig that is unreadable when the agent starts still owns its file.
func TestAgent_ownerIsUnreadableAtTheStart(t *testing.T) {
	same := func(name string) string {
		return strings.Replace(nodetest.Doc(name, name), "/etc/"+name, "/etc/same", 1)
	}
	for why, text := range map[string]string{
		"no YAML":         "{",
		"no name":         strings.Replace(same("a"), "name: a", "nam: a", 1),
		"an unknown type": strings.Replace(same("a"), "type: setting", "type: settings", 1),
		"no path":         strings.Replace(same("a"), "path:", "pth:", 1),
	} {
		t.Run(why, func(t *testing.T) {
			f := newDirFixture(t)
			f.write(t, "a.yaml", same("a"))
			f.write(t, "b.yaml", same("b"))
			f.pass(t)
			for range 2 {
				f.stop(t)
				f.write(t, "a.yaml", text)
				f.pass(t)
				f.later(t, time.Minute)
				if got := f.content(t, "same"); got != "a" {
					t.Errorf("content %q, want that of the older NodeConfig", got)
				}
				f.fails(t, "b", "/etc/same belongs to the older NodeConfig a")
			}
			f.remove(t, "a.yaml")
			f.later(t, 2*pollInterval)
			if got := f.content(t, "same"); got != "b" {
				t.Errorf("content %q after the older NodeConfig was deleted", got)
			}
		})
	}
}

// With --once, a purge skips the quiet period for a directory but not for an API server.
// A failing NodeConfig with known claims does not block it.
func TestAgent_purgeInASinglePass(t *testing.T) {
	for server, want := range map[bool]string{false: "c ", true: "c old "} {
		w := purger(t, "c", "old")
		w.settings.Once = true
		w.write(t, "p.yaml", purge("p"))
		w.write(t, "c.yaml", strings.NewReplacer("/etc/", "/etc/jobs/", "x}", "'{{ .Node.Hostname }}'}").Replace(nodetest.Doc("c", "x")))
		a, err := newAgent(t.Context(), w.Env, w.settings)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = a.close(context.WithoutCancel(t.Context())) })
		if server {
			a.backend.snapshot = false
		}
		a.prepare(t.Context()).Pass(t.Context())
		if got := w.jobs(t); got != want || !strings.Contains(w.out.String(), "error     c: ") {
			t.Errorf("from an API server: %v: left %q, want %q; output\n%s", server, got, want, &w.out)
		}
	}
}

func TestAgent_newNodeConfigMayBeARename(t *testing.T) {
	f := newDirFixture(t)

	for name, age := range map[string]time.Duration{"old": time.Hour, "new": 0} {
		metadata := "name: " + name + ", creationTimestamp: '" + f.clock.Add(-age).UTC().Format(time.RFC3339) + "'"

		f.write(t, name+".yaml", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {"+metadata+"}\n"+
			"spec: {type: setting, params: {path: /etc/same, value: "+name+"}}\n")
	}

	f.pass(t)

	for _, want := range []string{"Waiting", "Conflict"} {
		if got := f.status(t, "new").Reason; string(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}

		f.later(t, 2*renameGrace)
	}
}
