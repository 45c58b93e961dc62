package nodeconfig

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// fixture is a host with one NodeConfig.
type fixture struct{ *nodetest.Fixture }

func newFixture(t testing.TB) *fixture { return &fixture{nodetest.NewFixture(t)} }

const settingDoc = `apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: one}
spec:
  type: setting
  params: {path: /etc/one, value: new}
`

const services = "  services: [a.service, b.service]\n"

// target returns the target of a document as the command line does.
func (f *fixture) target(t testing.TB, doc string) drift.Planner {
	t.Helper()
	ts, err := targets(t.Context(), f.Env, []plugin.Doc{nodetest.Document("one.yaml", doc)})
	if err != nil {
		t.Fatal(err)
	}
	return ts[0].(drift.Planner)
}

func (f *fixture) ensure(t testing.TB, doc string) drift.Result {
	t.Helper()
	return drift.Ensure(t.Context(), f.target(t, doc), drift.Options{})
}

// journal opens the journal of the NodeConfig.
func (f *fixture) journal(t testing.TB) *restart.File {
	t.Helper()
	applier, err := OpenApplier(f.Env)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = applier.Tree.Close() })
	return restart.NewFile(applier.Tree, JournalDir+"/one.json")
}

func (f *fixture) record(t testing.TB) (rec restart.Record, open bool) {
	t.Helper()
	rec, open, err := f.journal(t).Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return rec, open
}

func texts(res drift.Result) (list []string) {
	for _, o := range res.Steps {
		list = append(list, o.Step.Text)
	}
	return list
}

func TestTarget_changesAndRestartsOnce(t *testing.T) {
	f := newFixture(t)
	res := f.ensure(t, settingDoc+services)
	if res.Err != nil || !res.Changed {
		t.Fatalf("changed %v, error %v", res.Changed, res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service")
	if diff := cmp.Diff([]string{
		"record that a.service, b.service may need a restart",
		"ensure /etc/one (value)",
		"record what must be restarted",
		"restart a.service, b.service",
	}, texts(res)); diff != "" {
		t.Errorf("steps (-want +got):\n%s", diff)
	}
	if _, open := f.record(t); open {
		t.Error("the journal is still open")
	}
	if res = f.ensure(t, settingDoc+services); res.Err != nil || res.Changed {
		t.Errorf("second run: changed %v, error %v", res.Changed, res.Err)
	}
	f.Restarts(t)
}

func TestTarget_withoutServicesKeepsNoJournal(t *testing.T) {
	f := newFixture(t)
	res := f.ensure(t, settingDoc)
	if res.Err != nil || !res.Changed {
		t.Fatalf("changed %v, error %v", res.Changed, res.Err)
	}
	if diff := cmp.Diff([]string{"ensure /etc/one (value)"}, texts(res)); diff != "" {
		t.Errorf("steps (-want +got):\n%s", diff)
	}
	if _, err := os.Stat(filepath.Join(f.Env.Root, JournalDir)); !os.IsNotExist(err) {
		t.Errorf("a directory for journals was made: %v", err)
	}
	f.Restarts(t)
}

// After a failed Ensure the restart stays pending. It follows the next successful
// Ensure, even if that one changes nothing.
func TestTarget_failedEnsureLeavesTheRestartPending(t *testing.T) {
	f := newFixture(t)
	*f.Handler.Fail = errors.New("disk on fire")
	res := f.ensure(t, settingDoc+services)
	if res.Err == nil || !strings.Contains(res.Err.Error(), "disk on fire") {
		t.Fatalf("error %v", res.Err)
	}
	f.Restarts(t)
	if rec, open := f.record(t); !open || rec.Phase != restart.Ensuring {
		t.Fatalf("journal %+v, open %v", rec, open)
	}
	*f.Handler.Fail = nil
	res = f.ensure(t, settingDoc+services)
	if res.Err != nil {
		t.Fatal(res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service")
	if _, open := f.record(t); open {
		t.Error("the journal is still open")
	}
}

func TestTarget_failedRestartIsRetriedAlone(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 1 })
	res := f.ensure(t, settingDoc+services)
	if res.Err == nil || !strings.Contains(res.Err.Error(), "b.service") || strings.Contains(res.Err.Error(), "restart a.service:") {
		t.Fatalf("error %v", res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service")
	calls := f.Handler.Calls.Load()
	if res = f.ensure(t, settingDoc+services); res.Err != nil || !res.Changed {
		t.Fatalf("changed %v, error %v", res.Changed, res.Err)
	}
	f.Restarts(t, "restart b.service")
	if f.Handler.Calls.Load() != calls {
		t.Error("the handler was run for a restart that is pending")
	}
}

// A new change while a restart is pending requires all restarts again, also of units
// that were already restarted.
func TestTarget_changeWhileARestartIsPending(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 1 })
	f.ensure(t, settingDoc+services)
	f.Systemd.Log(t)
	f.Edit(t, "by hand")
	if res := f.ensure(t, settingDoc+services); res.Err != nil {
		t.Fatal(res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service")
}

// A unit that the NodeConfig no longer lists is not restarted.
func TestTarget_editedWhileARestartIsPending(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 1 })
	f.ensure(t, settingDoc+"  services: [b.service]\n")
	f.Systemd.Log(t)
	edited := strings.Replace(settingDoc, "value: new", "value: newer", 1) + "  services: [a.service]\n"
	if res := f.ensure(t, edited); res.Err != nil {
		t.Fatal(res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service")
}

// Units that the NodeConfig lists only after the change run with the configuration from
// before it, so they are restarted. Those that were restarted are not restarted again.
func TestTarget_servicesCorrectedWhileARestartIsPending(t *testing.T) {
	for _, tt := range []struct{ name, before, after, want string }{
		{"a typo is corrected", "a.service, typo.service", "a.service, b.service", "restart b.service"},
		{"a unit is added", "b.service", "a.service, b.service", "restart a.service, restart b.service"},
		{"a name is written in full", "a.service, b", "a.service, b.service", "restart b.service"},
		{"what was left is removed", "a.service, typo.service", "a.service", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			f.Systemd.Change(t, func(u *contract.SystemdState) {
				if strings.Contains(tt.before, "b") {
					u.Units["b.service"].Fails = 1
				}
			})
			if res := f.ensure(t, settingDoc+"  services: ["+tt.before+"]\n"); res.Err == nil {
				t.Fatal("no restart is pending")
			}
			f.Systemd.Log(t)
			doc := settingDoc + "  services: [" + tt.after + "]\n"
			dry := drift.Ensure(t.Context(), f.target(t, doc), drift.Options{DryRun: true})
			if tt.want != "" && (len(dry.Steps) != 1 || !strings.Contains(dry.Steps[0].Step.Text, "b.service")) {
				t.Errorf("the dry run plans %+v", dry.Steps)
			}
			if res := f.ensure(t, doc); res.Err != nil {
				t.Error(res.Err)
			}
			if got := strings.Join(f.Systemd.Log(t), ", "); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			if _, open := f.record(t); open {
				t.Error("the journal is open")
			}
		})
	}
}

// A handler that cannot observe runs every time. Only a change leads to restarts, and verified
// restarts are not repeated.
func TestTarget_writeOnlyHandler(t *testing.T) {
	f := newFixture(t)
	doc := strings.Replace(settingDoc, "type: setting", "type: write-only", 1) + services
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 1 })
	if res := f.ensure(t, doc); res.Err == nil {
		t.Fatal("no error although b.service failed")
	}
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service")
	if n := f.Handler.Calls.Load(); n != 1 {
		t.Errorf("the handler ran %d times, want once", n)
	}
	if res := f.ensure(t, doc); res.Err != nil {
		t.Fatal(res.Err)
	}
	f.Restarts(t, "restart b.service")
	if res := f.ensure(t, doc); res.Err != nil || res.Changed {
		t.Errorf("third run: changed %v, error %v", res.Changed, res.Err)
	}
	f.Restarts(t)
	if _, open := f.record(t); open {
		t.Error("the journal is open")
	}
}

// A change that is not attempted leaves no record.
func TestTarget_refusedStepLeavesNoMark(t *testing.T) {
	f := newFixture(t)
	if err := os.MkdirAll(filepath.Join(f.Env.Root, "etc/one"), 0o755); err != nil { // a directory in place of the file
		t.Fatal(err)
	}
	if res := f.ensure(t, settingDoc+services); res.Err == nil {
		t.Fatal("no error")
	}
	if f.Handler.Calls.Load() != 0 {
		t.Error("the handler was run")
	}
	if _, open := f.record(t); open {
		t.Error("a mark is left")
	}
}

func TestTarget_brokenJournalRefuses(t *testing.T) {
	for _, content := range []string{"", "{", `{"formatVersion":1,"phase":"done"}`, `{"formatVersion":1,"phase":"ensuring","units":{"-a":""}}`} {
		f := newFixture(t)
		file := filepath.Join(f.Env.Root, JournalDir, "one.json")
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		res := f.ensure(t, settingDoc+services)
		if res.Err == nil || !strings.Contains(res.Err.Error(), JournalDir+"/one.json is corrupt") || !strings.Contains(res.Err.Error(), "keel node restarts drop") {
			t.Errorf("journal %q: error %v", content, res.Err)
		}
		if f.Handler.Calls.Load() != 0 || len(f.Systemd.Log(t)) != 0 {
			t.Errorf("journal %q: something was done", content)
		}
		if got, err := os.ReadFile(file); err != nil || string(got) != content {
			t.Errorf("journal %q became %q, %v", content, got, err)
		}
	}
}

// In a chroot systemctl ignores commands: the change is made, the restart stays
// pending, and the error names the exec mode that works.
func TestTarget_systemctlInAChroot(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Chroot = true })
	for range 2 {
		res := f.ensure(t, settingDoc+services)
		if res.Err == nil || !strings.Contains(res.Err.Error(), "nsenter") {
			t.Errorf("error %v, want one that names nsenter", res.Err)
		}
		if got, err := os.ReadFile(filepath.Join(f.Env.Root, "etc/one")); err != nil || string(got) != "new" {
			t.Errorf("content %q, %v", got, err)
		}
		if rec, open := f.record(t); !open || len(rec.Units) != 2 {
			t.Errorf("journal %+v, open %v", rec, open)
		}
	}
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Chroot = false })
	if res := f.ensure(t, settingDoc+services); res.Err != nil {
		t.Fatal(res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service")
}

func TestTarget_dryRunDoesNothing(t *testing.T) {
	f := newFixture(t)
	res := drift.Ensure(t.Context(), f.target(t, settingDoc+services), drift.Options{DryRun: true})
	if res.Err != nil || len(res.Steps) != 4 {
		t.Errorf("%d steps, error %v", len(res.Steps), res.Err)
	}
	if entries, err := os.ReadDir(f.Env.Root); err != nil || len(entries) != 0 {
		t.Errorf("the root holds %v, %v", entries, err)
	}
}
