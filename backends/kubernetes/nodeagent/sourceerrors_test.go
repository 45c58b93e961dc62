package nodeagent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/test/support/nodetest"
)

// A file that is invalid when the agent starts hides no NodeConfig from /metrics, so an
// alert keeps firing.
func TestAgent_invalidFileShowsInMetricsAfterARestart(t *testing.T) {
	const (
		failing = `keel_nodeconfig_success{nodeconfig="a"} 0`
		errs    = "keel_source_errors 1"
		cut     = "{"
	)
	tests := []struct {
		name  string
		then  func(f *dirFixture) // the fix
		shown string              // the expected series afterwards, if any
	}{
		{"and is fixed", func(w *dirFixture) { w.write(t, "a.yaml", nodetest.Doc("a", "two")) }, `keel_nodeconfig_success{nodeconfig="a"} 1`},
		{"and is removed", func(w *dirFixture) { w.remove(t, "a.yaml") }, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newDirFixture(t)
			w.write(t, "a.yaml", nodetest.Doc("a", "one"))
			w.write(t, "b.yaml", nodetest.Doc("b", "one"))
			w.pass(t)
			w.write(t, "a.yaml", cut)
			w.later(t, 5*time.Second)
			if got := w.metrics(t); !strings.Contains(got, failing) || !strings.Contains(got, errs) {
				t.Errorf("before the restart:\n%s", got)
			}
			if got := w.log.String(); !strings.Contains(got, `msg="cannot read file; keeping its last valid content"`) {
				t.Errorf("log:\n%s", got)
			}
			w.stop(t)
			w.log.Reset()
			w.pass(t)
			if got := w.metrics(t); !strings.Contains(got, failing) || !strings.Contains(got, errs) {
				t.Errorf("after the restart:\n%s", got)
			}
			if got := w.log.String(); !strings.Contains(got, `msg="cannot read file; nothing in it is managed until it is fixed"`) {
				t.Errorf("log:\n%s", got)
			}
			tt.then(w)
			w.later(t, 5*time.Second)
			got := w.metrics(t)
			if !strings.Contains(got, "keel_source_errors 0") || !strings.Contains(got, tt.shown) || tt.shown == "" && strings.Contains(got, `nodeconfig="a"`) {
				t.Errorf("afterwards:\n%s", got)
			}
		})
	}
}

// The metric counts each broken file or document.
func TestAgent_sourceErrors(t *testing.T) {
	tests := []struct {
		name, file string
		want       string
	}{
		{"nothing", nodetest.Doc("a", "x"), "keel_source_errors 0"},
		{"no YAML", "{", "keel_source_errors 1"},
		{"two documents without a name", "kind: NodeConfig\n---\nkind: NodeConfig\n", "keel_source_errors 2"},
		{"a ConfigMap", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: b}\ndata: [x]\n", "keel_source_errors 1"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newDirFixture(t)
			f.write(t, "x.yaml", tt.file)
			f.pass(t)
			if got := f.metrics(t); !strings.Contains(got, tt.want+"\n") {
				t.Errorf("want %s:\n%s", tt.want, got)
			}
		})
	}
}

// The log states whether the last valid version of a ConfigMap is in use. A restart loses
// it.
func TestAgent_invalidConfigMapIsLoggedAsItIsUsed(t *testing.T) {
	const (
		valid = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: b}\ndata: {k: v}\n"
		wrong = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: b}\ndata: [x]\n"
	)
	reads := strings.Replace(nodetest.Doc("x", "'{{ .ConfigMaps.it.k }}'"), "type:", "configMaps: [{namespace: b, name: a, as: it}], type:", 1)
	tests := []struct {
		name, file  string
		used, after string // log messages while the agent runs, and after a restart
	}{
		{"the file", "{", `msg="cannot read file; keeping its last valid content"`, `msg="cannot read file; nothing in it is managed until it is fixed"`},
		{"the document", wrong, `msg="document is invalid; using its last valid content"`, `msg="document is invalid"`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newDirFixture(t)
			f.write(t, "data.yaml", valid)
			f.write(t, "x.yaml", reads)
			f.pass(t)
			f.write(t, "data.yaml", tt.file)
			f.write(t, "x.yaml", strings.Replace(reads, "it.k }}", "it.k }}!", 1))
			f.later(t, 5*time.Second)
			if got := f.log.String(); !strings.Contains(got, tt.used) || f.content(t, "x") != "v!" {
				t.Errorf("the file holds %q; log:\n%s", f.content(t, "x"), got)
			}
			f.stop(t)
			f.log.Reset()
			f.pass(t)
			if got := f.log.String(); !strings.Contains(got, tt.after) {
				t.Errorf("after a restart, log:\n%s", got)
			}
			if got := f.metrics(t); !strings.Contains(got, "keel_source_errors 1\n") || f.status(t, "x").LastResult != v1alpha1.Error {
				t.Errorf("after a restart, status %+v and:\n%s", f.status(t, "x"), got)
			}
		})
	}
}

// A NodeConfig that applied only to other hosts is not shown as failed.
func TestAgent_excludedNodeConfigOfAnInvalidFileIsNotShown(t *testing.T) {
	f := newDirFixture(t)
	f.factsFile(t, "node: {labels: {role: web}}\n")
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "type:", `nodeSelector: {matchLabels: {role: other}}, type:`, 1))
	f.pass(t)
	if s := f.status(t, "a"); !strings.HasPrefix(s.Message, nodeconfig.NotSelected.SkipReason()) {
		t.Fatalf("status %+v", s)
	}
	f.write(t, "a.yaml", "{")
	f.stop(t)
	f.pass(t)
	if got := f.metrics(t); strings.Contains(got, `nodeconfig="a"`) {
		t.Errorf("it is shown:\n%s", got)
	}
}

// When the agent starts, an optional ConfigMap may be in a file that is invalid or not synced
// yet. It does not count as missing until all files are known.
func TestAgent_dataMayBeInAnUnreadableFile(t *testing.T) {
	data := strings.Replace(configMap, "VALUE", "x", 1)
	for name, begin := range map[string]func(f *dirFixture){
		"new": func(w *dirFixture) {
			w.write(t, "data.yaml", data)
			if err := os.Chtimes(filepath.Join(w.settings.ConfigDir, "data.yaml"), w.clock, w.clock); err != nil {
				t.Fatal(err)
			}
		},
		"invalid": func(w *dirFixture) { w.write(t, "data.yaml", data+"{") },
	} {
		t.Run(name, func(t *testing.T) {
			w := newDirFixture(t)
			w.settings.DefaultInterval = 24 * time.Hour
			w.write(t, "a.yaml", with("a", "{{ with .ConfigMaps.it }}{{ .text }}{{ else }}none{{ end }}", "  configMaps: [{namespace: default, name: app, as: it, optional: true}]\n"))
			begin(w)
			w.pass(t)
			if got := w.content(t, "a"); got != "" {
				t.Errorf("at the start: wrote %q", got)
			}
			if name == "invalid" {
				w.fails(t, "a", "ConfigMap default/app not found, but it may be in an unreadable document: ")
				w.write(t, "data.yaml", data)
			}
			w.later(t, 6*time.Second)
			if got := w.content(t, "a"); got != "x" {
				t.Errorf("after it was read: %q", got)
			}
			w.stop(t)
			w.write(t, "data.yaml", "{")
			w.pass(t)
			w.remove(t, "data.yaml")
			w.later(t, pollInterval)
			if got := w.content(t, "a"); got != "none" {
				t.Errorf("after it was deleted: %q", got)
			}
		})
	}
}

// Startup waits for a recently written file, which may win a conflict.
func TestAgent_startWaitsForNewFiles(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", strings.Replace(nodetest.Doc("a", "two"), "name: a", "name: b", 1)) // the same path
	if err := os.Chtimes(filepath.Join(f.settings.ConfigDir, "a.yaml"), f.clock, f.clock); err != nil {
		t.Fatal(err)
	}
	f.pass(t)
	if got := f.content(t, "a"); got != "" {
		t.Errorf("before all files were read: %q", got)
	}
	f.later(t, 6*time.Second)
	if got := f.content(t, "a"); got != "one" {
		t.Errorf("after that: %q", got)
	}
	f.fails(t, "b", "belongs to the older NodeConfig a")
}
