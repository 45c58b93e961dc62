package nodeconfig

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
	"github.com/tlspu/keel/test/support/parts"
)

func TestTarget_inTheOrderListed(t *testing.T) {
	f := newFixture(t)
	if res := f.ensure(t, settingDoc+"  services: [b.service, a.service]\n"); res.Err != nil {
		t.Fatal(res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart b.service", "restart a.service")
}

// A stopped unit is not started, but a failed one is restarted.
func TestTarget_stoppedUnitIsNotStarted(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) {
		u.Units["a.service"].Active = "inactive"
		u.Units["b.service"].Active = "failed"
	})
	if res := f.ensure(t, settingDoc+services); res.Err != nil {
		t.Fatal(res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart b.service")
	if res := f.ensure(t, settingDoc+services); res.Err != nil || res.Changed {
		t.Errorf("second run: changed %t, error %v", res.Changed, res.Err)
	}
}

// forgetful is a Setting that accepts a change without effect, as chmod on vfat.
type forgetful struct{ nodetest.Setting }

func (forgetful) Observe(_ context.Context, r handler.Request) (declared, observed drift.State, err error) {
	path := drift.Path{"mode"}
	return drift.State{{Path: path, Value: "0600"}}, drift.State{{Path: path, Value: "0700"}}, nil
}

func (forgetful) Ensure(context.Context, handler.Call) (bool, error) { return true, nil }

// TestTarget_changeThatDoesNotLast restarts nothing and leaves no record.
func TestTarget_changeThatDoesNotLast(t *testing.T) {
	f := newFixture(t)
	f.Env.Handlers = plugin.NewRegistry[handler.Handler]("handler")
	f.Env.Handlers.Register("setting", forgetful{f.Handler})
	for range 2 {
		if res := f.ensure(t, settingDoc+services); res.Err == nil {
			t.Error("no error")
		}
		f.Restarts(t)
		if _, open := f.record(t); open {
			t.Error("a record is left")
		}
	}
}

// The file handler on a real file system that does not store modes: one restart for the
// content, none afterwards, and an error that names the file system.
func TestTarget_modeOnFUSE(t *testing.T) {
	parts.Need(t, "root", "bindfs")
	f := newFixture(t)
	f.Env.Handlers = plugin.NewRegistry[handler.Handler]("handler")
	f.Env.Handlers.Register("file", file.New())
	boot := filepath.Join(f.Env.Root, "boot")
	if err := os.Mkdir(boot, 0o755); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("bindfs", "-p", "0700", t.TempDir(), boot).CombinedOutput(); err != nil {
		parts.Missing(t, "FUSE", fmt.Sprintf("run the tests where it can be mounted: %v: %s", err, out))
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", boot).CombinedOutput(); err != nil {
			t.Errorf("umount: %v: %s", err, out)
		}
	})
	doc := strings.NewReplacer("type: setting", "type: file", "path: /etc/one, value: new", `path: /boot/one, content: new, mode: "0600"`).Replace(settingDoc)
	for _, restarts := range [][]string{{"daemon-reload", "restart a.service", "restart b.service"}, nil, nil} {
		res := f.ensure(t, doc+services)
		if res.Err == nil || !strings.Contains(res.Err.Error(), "declared 0600, observed 0700 (fuse may be unable to store another") {
			t.Errorf("error %v, want one that names the file system", res.Err)
		}
		f.Restarts(t, restarts...)
		if _, open := f.record(t); open {
			t.Error("a restart is pending")
		}
	}
}

// bare is a root without systemctl.
type bare struct{}

func (bare) Run(context.Context, command.Cmd) ([]byte, error) { return nil, fs.ErrNotExist }

// TestTarget_noSystemctl: the error names the pending record and how to drop it, also
// in a dry run. Without its units, or without restarts, the NodeConfig succeeds.
func TestTarget_noSystemctl(t *testing.T) {
	for name, settle := range map[string]func(*fixture) string{
		"without units":    func(*fixture) string { return settingDoc },
		"without restarts": func(f *fixture) string { f.Env.Settings = &Settings{NoRestart: true}; return settingDoc + services },
	} {
		w := newFixture(t)
		w.Env.Run = bare{}
		for _, dry := range []bool{true, false} {
			res := drift.Ensure(t.Context(), w.target(t, settingDoc+services), drift.Options{DryRun: dry})
			for _, text := range []string{"has no systemctl", "--no-restart", "keel node restarts drop one --root "} {
				if res.Err == nil || !strings.Contains(res.Err.Error(), text) {
					t.Errorf("dry run %t: error %v, want %s", dry, res.Err, text)
				}
			}
		}
		if res := w.ensure(t, settle(w)); res.Err != nil {
			t.Errorf("%s: %v", name, res.Err)
		}
		if _, open := w.record(t); open {
			t.Errorf("%s: a record is left", name)
		}
	}
}

// TestTarget_oneRestartForAPass: NodeConfigs of one pass that list the same unit share
// one restart, verified for each. A failed change of one does not stop the others.
func TestTarget_oneRestartForAPass(t *testing.T) {
	f := newFixture(t)
	var docs []plugin.Doc
	for i := range 8 {
		name := fmt.Sprintf("n%d", i)
		docs = append(docs, nodetest.Document(name+".yaml", withService(nodetest.Doc(name, "new"))))
	}
	ts, err := targets(t.Context(), f.Env, docs)
	if err != nil {
		t.Fatal(err)
	}
	var runs []*drift.PassRun
	for _, target := range ts {
		runs = append(runs, drift.Begin(t.Context(), target.(drift.Planner), drift.Options{}))
	}
	f.Restarts(t)
	for _, v := range runs {
		if r := v.Finish(t.Context()); r.Err != nil || !r.Changed {
			t.Errorf("%s: changed %t, error %v", r.Target, r.Changed, r.Err)
		}
	}
	restarts := 0
	for _, c := range f.Systemd.Log(t) {
		if strings.HasPrefix(c, "restart ") {
			restarts++
		}
	}
	if restarts != 1 {
		t.Errorf("%d restarts, want one", restarts)
	}
}
