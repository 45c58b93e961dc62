package nodeconfig

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// unitDoc manages a drop-in of a unit and lists no services.
var unitDoc = strings.Replace(settingDoc, "/etc/one", "/etc/systemd/system/a.service.d/10.conf", 1)

// booted returns a newWorld on which systemd runs.
func booted(t *testing.T) *fixture {
	f := newFixture(t)
	run(t, f.Env.Root)
	return f
}

func run(t testing.TB, root string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(root, "run/systemd/system"), 0o755); err != nil {
		t.Fatal(err)
	}
}

// TestTarget_unitFileWithoutServices: one daemon-reload for each change.
func TestTarget_unitFileWithoutServices(t *testing.T) {
	w := booted(t)
	res := w.ensure(t, unitDoc)
	if res.Err != nil || !res.Changed {
		t.Fatalf("changed %t, error %v", res.Changed, res.Err)
	}
	w.Restarts(t, "daemon-reload")
	if diff := cmp.Diff([]string{
		"record that systemd may need a daemon-reload",
		"ensure /etc/systemd/system/a.service.d/10.conf (value)",
		"record what must be restarted",
		"reload the systemd configuration",
	}, texts(res)); diff != "" {
		t.Errorf("steps (-want +got):\n%s", diff)
	}
	if res := w.ensure(t, unitDoc); res.Err != nil || res.Changed {
		t.Errorf("second run: changed %t, error %v", res.Changed, res.Err)
	}
	w.Restarts(t)
}

// A daemon-reload stays pending until it reaches systemd.
func TestTarget_reloadInAChroot(t *testing.T) {
	w := booted(t)
	w.Systemd.Change(t, func(u *contract.SystemdState) { u.Chroot = true })
	for range 2 {
		if res := w.ensure(t, unitDoc); res.Err == nil || !strings.Contains(res.Err.Error(), "nsenter") {
			t.Errorf("error %v, want one that names nsenter", res.Err)
		}
		if rec, open := w.record(t); !open || !rec.Reload {
			t.Errorf("journal %+v, open %t", rec, open)
		}
	}
	w.Systemd.Change(t, func(u *contract.SystemdState) { u.Chroot = false })
	if res := w.ensure(t, unitDoc); res.Err != nil {
		t.Error(res.Err)
	}
	w.Restarts(t, "daemon-reload")
}

// On a root without a running systemd, the reload is skipped with a note.
func TestTarget_unitFileOfAnImage(t *testing.T) {
	f := newFixture(t)
	f.Env.Run = bare{}
	var notes []string
	f.Env.Note = func(target, note string) { notes = append(notes, target+": "+note) }
	if res := f.ensure(t, unitDoc); res.Err != nil || !res.Changed {
		t.Errorf("changed %t, error %v", res.Changed, res.Err)
	}
	want := []string{"one: skipped daemon-reload because systemd is not running on this root"}
	if diff := cmp.Diff(want, notes); diff != "" {
		t.Errorf("notes (-want +got):\n%s", diff)
	}
	if _, open := f.record(t); open {
		t.Error("a record is left")
	}
}

// pass runs NodeConfigs on the host at root in one pass.
func pass(ctx context.Context, root string, s contract.Systemd, hook drift.Hook, docs ...string) (all drift.Result) {
	env := plugin.Env{Root: root, Run: s, Handlers: nodetest.Handlers(nodetest.NewSetting())}
	var list []plugin.Doc
	for _, doc := range docs {
		list = append(list, nodetest.Document("docs.yaml", doc))
	}
	ts, err := targets(ctx, env, list)
	if err != nil {
		return drift.Result{Err: err}
	}
	var runs []*drift.PassRun
	for _, target := range ts {
		runs = append(runs, drift.Begin(ctx, target.(drift.Planner), drift.Options{Hook: hook}))
	}
	for _, v := range runs {
		r := v.Finish(ctx)
		all.Changed, all.Err = all.Changed || r.Changed, errors.Join(all.Err, r.Err)
	}
	return all
}

// withService adds a.service to the services of a NodeConfig.
func withService(doc string) string {
	return strings.Replace(doc, "spec: {", "spec: {services: [a.service], ", 1)
}

// TestPass_oneReload: one daemon-reload for all changes of a pass.
func TestPass_oneReload(t *testing.T) {
	w := booted(t)
	docs := []string{unitDoc, withService(nodetest.Doc("four", "new"))}
	for _, name := range []string{"two", "three"} {
		docs = append(docs, strings.Replace(nodetest.Doc(name, "new"), "/etc/", "/etc/systemd/system/", 1))
	}
	if res := pass(t.Context(), w.Env.Root, w.Systemd, nil, docs...); res.Err != nil || !res.Changed {
		t.Errorf("changed %t, error %v", res.Changed, res.Err)
	}
	w.Restarts(t, "daemon-reload", "restart a.service")
}

// TestPass_reloadKilledAtEveryStep: wherever the pass is killed, systemd reads its unit
// files after the last change, and at most once for each change.
func TestPass_reloadKilledAtEveryStep(t *testing.T) {
	contract.Crash(t, contract.Crashes{
		Setup: func(t testing.TB, dir string) {
			systemdOf(dir).Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
			run(t, filepath.Join(dir, "root"))
		},
		Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
			return pass(ctx, filepath.Join(dir, "root"), systemdOf(dir), hook, unitDoc, withService(nodetest.Doc("two", "new")))
		},
		Check: func(t testing.TB, dir string) {
			want := []string{"daemon-reload", "restart a.service"}
			if diff := cmp.Diff(want, systemdOf(dir).Log(t)); diff != "" {
				t.Errorf("systemctl (-want +got):\n%s", diff)
			}
			if journals, err := os.ReadDir(filepath.Join(dir, "root", JournalDir)); err != nil || len(journals) > 0 {
				t.Errorf("journals %v, %v", journals, err)
			}
		},
	})
}
