package nodeagent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestAgent_dryRunWritesNothing(t *testing.T) {
	f := newDirFixture(t)
	f.settings.DryRun, f.settings.Once = true, true
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {services: [a.service], ", 1))
	orphan := filepath.Join(f.Env.Root, nodeconfig.JournalDir, "gone.json")
	if err := os.MkdirAll(filepath.Dir(orphan), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(orphan, []byte(`{"formatVersion":1,"phase":"ensuring","units":{"b.service":""}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	root, state := contract.Snapshot(t, f.Env.Root), contract.Snapshot(t, filepath.Dir(f.settings.ConfigDir))
	if err := f.run(t); err != nil {
		t.Error(err)
	}
	root.Unchanged(t, f.Env.Root, "a dry run")
	state.Unchanged(t, filepath.Dir(f.settings.ConfigDir), "a dry run")
	f.Restarts(t)
	want := "would change restart/gone\n  would restart b.service\n" +
		"would change a\n  would record that a.service may need a restart\n  would ensure /etc/a (value) [cannot be undone]\n" +
		"  would record what must be restarted\n  would restart a.service\n"
	if diff := cmp.Diff(want, f.out.String()); diff != "" {
		t.Errorf("output (-want +got):\n%s", diff)
	}
}

func TestCommand_once(t *testing.T) {
	for _, tt := range []struct {
		name    string
		arrange func(f *dirFixture)
		out     string
		code    int
	}{
		{"in order", func(w *dirFixture) {
			w.write(t, "b.yaml", nodetest.Doc("b", "one"))
			w.write(t, "a.yaml", nodetest.Doc("a", "one"))
		},
			"changed   a\nchanged   b\n", 0},
		{"nothing to do", func(w *dirFixture) { w.write(t, "a.yaml", nodetest.Doc("a", "one")); w.seed("a", "one") },
			"unchanged a\n", 0},
		{"suspended", func(w *dirFixture) {
			w.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {suspend: true, ", 1))
		}, "unchanged a: suspended\n", 0},
		{"invalid", func(w *dirFixture) {
			w.write(t, "a.yaml", nodetest.Doc("a", "one"))
			w.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "one"), "path: /", "path: ", 1))
		}, "changed   a\nerror     b: DIR/b.yaml: line 5, column 38: spec.params.path: must be absolute\n", 3},
		{"invalid and without a name", func(w *dirFixture) { w.write(t, "b.yaml", "kind: Pod\n") },
			"error     DIR/b.yaml: line 1: kind: must be NodeConfig, ConfigMap or Secret, not \"Pod\"\n", 3},
		{"a name twice", func(w *dirFixture) {
			w.write(t, "a.yaml", nodetest.Doc("a", "one"))
			w.write(t, "b.yaml", nodetest.Doc("a", "two"))
		},
			"error     a: DIR/a.yaml: metadata.name: a is also the name of a NodeConfig in DIR/b.yaml, so neither is applied: rename or remove one\n", 3},
		{"unreadable", func(w *dirFixture) { w.write(t, "a.yaml", nodetest.Doc("a", "one")); w.write(t, "b.yaml", "a: [") },
			"changed   a\nerror     DIR/b.yaml: not valid YAML: line 1: did not find expected node content\n", 2},
		{"failed", func(w *dirFixture) {
			w.write(t, "a.yaml", nodetest.Doc("a", "one"))
			*w.Handler.Fail = errors.New("disk\non fire")
		},
			"error     a: disk; on fire\n", 16},
		{"all of it", func(w *dirFixture) {
			w.write(t, "a.yaml", nodetest.Doc("a", "one"))
			w.write(t, "b.yaml", "a: [")
			w.write(t, "c.yaml", strings.Replace(nodetest.Doc("c", "one"), "path: /", "path: ", 1))
			*w.Handler.Fail = errors.New("disk on fire")
		}, "error     a: disk on fire\nerror     c: DIR/c.yaml: line 5, column 38: spec.params.path: must be absolute\n" +
			"error     DIR/b.yaml: not valid YAML: line 1: did not find expected node content\n", 2},
		{"no directory", func(w *dirFixture) { w.settings.ConfigDir = "/nowhere" }, "", 2},
		{"no address", func(w *dirFixture) { w.settings.Once, w.settings.MetricsAddr = false, "8080" }, "", 3},
		{"no machine", func(w *dirFixture) { w.Env.Root = "/nowhere" }, "", 2},
		{"a short interval", func(w *dirFixture) { w.settings.DefaultInterval = time.Second }, "", 3},
		{"one directory for both", func(w *dirFixture) { w.settings.StateDir = w.settings.ConfigDir }, "", 3},
		{"this machine, and not root", func(w *dirFixture) { w.Env.Root, w.Env.UID = "/", 1000 }, "", 15},
		{"this machine through a link, and not root", func(w *dirFixture) {
			link := filepath.Join(t.TempDir(), "link")
			if err := os.Symlink("/", link); err != nil {
				t.Fatal(err)
			}
			w.Env.Root, w.Env.UID = link, 1000
		}, "", 15},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newDirFixture(t)
			w.settings.Once = true
			dir := w.settings.ConfigDir
			tt.arrange(w)
			err := w.run(t)
			code := 0
			if exit := (*report.ExitError)(nil); errors.As(err, &exit) {
				code = exit.Code
			} else if err != nil {
				t.Error(err)
			}
			if code != tt.code {
				t.Errorf("exit %d (%v), want %d", code, err, tt.code)
			}
			if diff := cmp.Diff(tt.out, strings.ReplaceAll(w.out.String(), dir, "DIR")); diff != "" {
				t.Errorf("output (-want +got):\n%s", diff)
			}
		})
	}
}

// full is a disk without free space.
type full struct{}

func (full) Write([]byte) (int, error) { return 0, errors.New("no space left") }

// Lost output does not stop a run; the program reports it at the end.
func TestCommand_onceWithoutOutput(t *testing.T) {
	f := newDirFixture(t)
	f.settings.Once, f.Env.Out = true, full{}
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", nodetest.Doc("b", "one"))
	if err := f.run(t); err != nil {
		t.Error(err)
	}
	if f.content(t, "a") != "one" || f.content(t, "b") != "one" {
		t.Error("not everything ran")
	}
}

// seed writes a value to the file of a NodeConfig.
func (f *dirFixture) seed(name, value string) {
	_ = os.MkdirAll(filepath.Join(f.Env.Root, "etc"), 0o755)
	_ = os.WriteFile(filepath.Join(f.Env.Root, "etc", name), []byte(value), 0o644)
}

// After a signal the current step completes; the next agent does the rest.
func TestAgent_signalLetsAStepFinish(t *testing.T) {
	f := newDirFixture(t)
	f.Env.Now = time.Now
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {services: [a.service], ", 1))
	ctx, cancel := context.WithCancel(t.Context())
	*f.Handler.Hold = cancel
	if err := Command().Run(ctx, f.Env, &f.settings); err != nil {
		t.Fatal(err)
	}
	if got := f.content(t, "a"); got != "one" {
		t.Errorf("content %q", got)
	}
	f.Restarts(t)
	if got := f.states(t); len(got) != 0 {
		t.Errorf("a run that was called off wrote %v", got)
	}
	if log := f.log.String(); strings.Contains(log, "failed") || !strings.Contains(log, "agent stopped") {
		t.Errorf("log:\n%s", log)
	}
	m, err := nodeconfig.OpenApplier(f.Env)
	if err != nil {
		t.Fatal(err)
	}
	rec, open, err := restart.NewFile(m.Tree, nodeconfig.JournalDir+"/a.json").Load(t.Context())
	if err != nil || !open || rec.Phase != restart.Ensuring {
		t.Errorf("journal %+v, open %v, %v", rec, open, err)
	}
	*f.Handler.Hold = nil
	f.settings.Once = true
	if err := f.run(t); err != nil {
		t.Fatal(err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service")
}

func TestAgent_dryRunLogsTheSteps(t *testing.T) {
	f := newDirFixture(t)
	f.settings.DryRun = true
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)
	for _, want := range []string{`msg="run would change the host" target=a `, `msg="planned step" target=a `, `step="ensure /etc/a (value)"`} {
		if !strings.Contains(f.log.String(), want) {
			t.Errorf("the log does not hold %s:\n%s", want, f.log.String())
		}
	}
}

// An interrupted single pass prints a result for every NodeConfig.
func TestCommand_onceInterrupted(t *testing.T) {
	for _, tt := range []struct{ name, services, want string }{
		{"in its only step", "", "changed   a\nnot started b\nnot started c\n"},
		{"between its steps", "services: [a.service], ",
			"error     a: record what must be restarted: not started: context canceled\nnot started b\nnot started c\n"},
	} {
		f := newDirFixture(t)
		f.settings.Once = true
		for _, name := range []string{"a", "b", "c"} {
			f.write(t, name+".yaml", strings.Replace(nodetest.Doc(name, "one"), "spec: {", "spec: {"+tt.services, 1))
		}
		ctx, cancel := context.WithCancel(t.Context())
		*f.Handler.Hold = cancel
		if err := Command().Run(ctx, f.Env, &f.settings); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: error %v", tt.name, err)
		}
		if diff := cmp.Diff(tt.want, f.out.String()); diff != "" {
			t.Errorf("%s: output (-want +got):\n%s", tt.name, diff)
		}
		if f.content(t, "a") != "one" || f.content(t, "b") != "" {
			t.Errorf("%s: a holds %q, b %q", tt.name, f.content(t, "a"), f.content(t, "b"))
		}
	}
}

// A wildcard for all namespaces would be looked up as a name and match nothing.
func TestSettings_sourceNamespaces(t *testing.T) {
	for _, tt := range []struct {
		name  string
		space string
		want  string
	}{
		{"a name", "keel-system", ""},
		{"a sign for all", "*", `source-namespaces: "*" is not a valid namespace: wildcards are not supported; list each namespace`},
		{"nothing", "", `source-namespaces: "" is not a valid namespace: wildcards are not supported; list each namespace`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := Command().Settings().(*settings)
			s.NodeName, s.SourceNamespaces = "n", []string{"default", tt.space}
			if got := nodeconfig.ErrorText(s.complete()); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
