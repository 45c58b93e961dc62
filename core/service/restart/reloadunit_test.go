package restart_test

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/recorded"
)

// since is the output of systemctl show for a.service while it runs.
func since(at, result string) recorded.Exchange {
	return show("a.service", "LoadState=loaded\n"+running("a1")+"StateChangeTimestampMonotonic="+at+"\nReloadResult="+result+"\n")
}

// The outputs of systemctl are those of systemd 252 on a booted host.
func TestVerify_reloadsAUnit(t *testing.T) {
	reload := do("reload", "--", "a.service")
	failed := show("a.service", "LoadState=loaded\n"+unit("simple", "failed", "signal", "a1"))
	triggered := show("a.service", running("a1")+"TriggeredBy=ssh.socket\n")
	for _, tt := range []struct {
		name, phase, mark string
		script            []recorded.Exchange
		pending           bool
		note, wantErr     string
	}{
		{name: "reloaded", phase: restart.Ensuring, script: []recorded.Exchange{since("5", "success"), since("5", "success"), reload}},
		{name: "its last reload failed, before the change", mark: "5", script: []recorded.Exchange{since("5", "exit-code"), reload}},
		{name: "another reloaded it since", mark: "5", script: []recorded.Exchange{since("7", "success")}},
		{name: "another tried since, and failed", mark: "5", script: []recorded.Exchange{since("7", "exit-code"), reload}},
		{name: "nobody knows whether another did", script: []recorded.Exchange{since("7", "success"), reload}},
		{name: "it was started since", mark: "5", script: []recorded.Exchange{show("a.service", running("a2")+"StateChangeTimestampMonotonic=9\nReloadResult=success\n")}},
		{name: "it is still reading its configuration", phase: restart.Ensuring, script: []recorded.Exchange{
			show("a.service", unit("simple", "reloading", "success", "a1")+"StateChangeTimestampMonotonic=5\n"), since("7", "success"), reload,
		}},
		{name: "sshd behind its socket", script: []recorded.Exchange{
			triggered, show("ssh.socket", running("s1")),
			do("restart", "--", "a.service"), show("a.service", running("a2")),
		}},
		{name: "sshd whose socket is off", script: []recorded.Exchange{triggered, show("ssh.socket", stopped), reload}},
		{name: "it does not run", phase: restart.Ensuring, script: []recorded.Exchange{show("a.service", stopped)}, note: "a.service is not running, so it is not reloaded"},
		{name: "it failed", phase: restart.Ensuring, script: []recorded.Exchange{
			failed, failed, do("restart", "--", "a.service"), show("a.service", running("a2")),
		}},
		{name: "it stopped since", mark: "5", script: []recorded.Exchange{show("a.service", stopped)}, note: "a.service is not running, so it is not reloaded"},
		{name: "the reload fails", mark: "5", pending: true, wantErr: "reload a.service: run", script: []recorded.Exchange{
			since("5", "success"), fails(reload, exit(1, "Job for a.service failed.\nSee \"systemctl status a.service\" and \"journalctl -xeu a.service\" for details.\n")),
			since("7", "exit-code"),
		}},
		{name: "it is masked", mark: "5", pending: true, wantErr: "reload a.service: it is masked and runs with its previous configuration: unmask or stop it, or remove it from reload", script: []recorded.Exchange{
			since("5", "success"), fails(reload, exit(1, "Failed to reload a.service: Unit a.service is masked.\n")),
		}},
		{name: "it cannot be reloaded any more", mark: "5", pending: true, wantErr: "list it in services", script: []recorded.Exchange{
			since("5", "success"), fails(reload, exit(3, "Failed to reload a.service: Job type reload is not applicable for unit a.service.\n")),
		}},
		{name: "there is none of that name", mark: "5", pending: true, wantErr: "Unit a.service not found", script: []recorded.Exchange{
			show("a.service", "LoadState=not-found\n"+notLoaded), fails(reload, exit(5, "Failed to reload a.service: Unit a.service not found.\n")),
			show("a.service", "LoadState=not-found\n"+notLoaded),
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			rec := record(restart.Restarting, "a.service=a1")
			if tt.phase != "" {
				rec = record(tt.phase, "a.service")
			}
			rec.ReloadUnits = map[string]string{"a.service": tt.mark}
			machine, j := &recorded.Runner{Script: tt.script}, &memory{open: true, rec: rec}
			notes, err := verify(t.Context(), t, machine, j)
			if left := machine.Left(); left != nil {
				t.Error(left)
			}
			if (err != nil) != (tt.wantErr != "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) || j.open != tt.pending {
				t.Errorf("error %v, journal open %t; want %q and %t", err, j.open, tt.wantErr, tt.pending)
			}
			if got := strings.Join(notes, "\n"); got != tt.note {
				t.Errorf("notes %q, want %q", got, tt.note)
			}
		})
	}
}

// conf is a change of one file.
type conf struct {
	tree *host.Tree
	name string
}

func (c conf) ID() string { return c.name }

func (c conf) Observe(context.Context) (declared, observed drift.State, err error) {
	path, found := drift.Path{"content"}, any(nil)
	if text, err := c.tree.Read(c.name, 100); err == nil {
		found = string(text)
	}
	return drift.State{{Path: path, Value: "new"}}, drift.State{{Path: path, Value: found}}, nil
}

func (c conf) Plan(context.Context, drift.Report) ([]drift.Step, error) {
	return []drift.Step{{Text: "write", Writes: []drift.Path{{"content"}}, Do: func(ctx context.Context) (bool, error) {
		return c.tree.Put(ctx, c.name, strings.NewReader("new"), host.Attr{})
	}}}, nil
}

// reloading is a machine with a fake systemd in dir, and with files whose changes
// require reloads.
type reloading struct {
	tree    *host.Tree
	systemd contract.Systemd
	notes   []string
}

func openReloading(dir string) (*reloading, error) {
	tree, err := host.OpenTree(dir)
	return &reloading{tree: tree, systemd: contract.Systemd{Dir: dir}}, err
}

func (r *reloading) after(name string, units restart.Units) drift.Planner {
	return after(r.pending(name), conf{r.tree, "/" + name}, units, nil)
}

func (r *reloading) pending(name string) restart.Pending {
	return restart.Pending{
		Name: name, Journal: restart.NewFile(r.tree, "/journals/"+name), Run: r.systemd, Query: r.systemd, View: &r.tree.View,
		Forget: func() {}, OnVerified: func(int) {}, Note: func(sentence string) { r.notes = append(r.notes, sentence) },
	}
}

// reloadable sets up a running fake systemd in dir, with a unit that can be reloaded.
func reloadable(t testing.TB, dir string) {
	systemd := contract.Systemd{Dir: dir}
	systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple", Reloads: true})
	systemd.Add(t, "b.service", contract.SystemdUnit{Type: "simple"})
	tree := openTree(t, dir)
	if _, err := tree.Mkdir("/run/systemd/system", 0o755); err != nil {
		t.Fatal(err)
	}
}

// Two changes of one pass require the same reload and the same restart. Wherever the pass
// is killed, each happens once.
func TestAfter_reloadKilledBetweenEveryTwoSteps(t *testing.T) {
	contract.Crash(t, contract.Crashes{
		Setup: reloadable,
		Run: func(ctx context.Context, dir string, hook drift.Hook) (res drift.Result) {
			r, err := openReloading(dir)
			if err != nil {
				return drift.Result{Err: err}
			}
			defer func() { res.Err = errors.Join(res.Err, r.tree.Close()) }()
			var begun []*drift.PassRun
			for _, name := range []string{"one", "two"} {
				units := restart.Units{Restart: []string{"b.service"}, Reload: []string{"a.service"}}
				begun = append(begun, drift.Begin(ctx, r.after(name, units), drift.Options{Hook: hook}))
			}
			for _, b := range begun {
				one := b.Finish(ctx)
				res.Changed, res.Err = res.Changed || one.Changed, errors.Join(res.Err, one.Err)
			}
			return res
		},
		Check: func(t testing.TB, dir string) {
			actions := slices.DeleteFunc(contract.Systemd{Dir: dir}.Log(t), func(a string) bool { return a == "daemon-reload" })
			if diff := cmp.Diff([]string{"restart b.service", "reload a.service"}, actions); diff != "" {
				t.Errorf("actions (-want +got):\n%s", diff)
			}
			if left, err := filepath.Glob(filepath.Join(dir, "journals/*")); err != nil || len(left) > 0 {
				t.Errorf("journals are left: %v, %v", left, err)
			}
		},
	})
}

// Lists that cannot work on this machine are refused before anything is changed.
func TestAfter_refusesReloads(t *testing.T) {
	for _, tt := range []struct {
		name    string
		units   restart.Units
		wantErr string
		actions []string
		note    string
	}{
		{"reloaded", restart.Units{Reload: []string{"a"}}, "", []string{"daemon-reload", "reload a"}, ""},
		{"a unit that cannot be reloaded", restart.Units{Reload: []string{"a.service", "b.service"}}, "systemd cannot reload b.service (CanReload=no): list it in services", nil, ""},
		{"a unit in both lists", restart.Units{Restart: []string{"a.service"}, Reload: []string{"a"}}, "a is also listed in services", nil, ""},
		{"a unit that does not run", restart.Units{Reload: []string{"c.timer"}}, "", []string{"daemon-reload"}, "c.timer is not running, so it is not reloaded"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			reloadable(t, dir)
			r, err := openReloading(dir)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = r.tree.Close() }()
			r.systemd.Add(t, "a", contract.SystemdUnit{Type: "simple", Reloads: true}) // as systemctl completes it
			r.systemd.Add(t, "c.timer", contract.SystemdUnit{})
			res := drift.Ensure(t.Context(), r.after("one", tt.units), drift.Options{})
			if (res.Err != nil) != (tt.wantErr != "") || res.Err != nil && !strings.Contains(res.Err.Error(), tt.wantErr) || res.Changed != (tt.wantErr == "") {
				t.Errorf("changed %t, error %v, want %q", res.Changed, res.Err, tt.wantErr)
			}
			if diff := cmp.Diff(tt.actions, r.systemd.Log(t)); diff != "" {
				t.Errorf("actions (-want +got):\n%s", diff)
			}
			if got := strings.Join(r.notes, "\n"); got != tt.note {
				t.Errorf("notes %q, want %q", got, tt.note)
			}
		})
	}
}

// A reload that fails stays pending. Once the unit is listed in services it is restarted.
func TestAfter_aReloadBecomesARestart(t *testing.T) {
	dir := t.TempDir()
	reloadable(t, dir)
	r, err := openReloading(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.tree.Close() }()
	fault := errors.New("the command did not run")
	failing := runner(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[1] == "reload" {
			return nil, fault
		}
		return r.systemd.Run(ctx, c)
	})
	p := restart.Pending{
		Name: "one", Journal: restart.NewFile(r.tree, "/journals/one"), Run: failing, Query: r.systemd, View: &r.tree.View,
		Forget: func() {}, OnVerified: func(int) {}, Note: func(string) {},
	}
	res := drift.Ensure(t.Context(), after(p, conf{r.tree, "/one"}, restart.Units{Reload: []string{"a.service"}}, nil), drift.Options{})
	if !errors.Is(res.Err, fault) {
		t.Errorf("got %v, want %v", res.Err, fault)
	}
	for _, changed := range []bool{true, false} {
		res := drift.Ensure(t.Context(), r.after("one", restart.Units{Restart: []string{"a.service"}}), drift.Options{})
		if res.Err != nil || res.Changed != changed {
			t.Errorf("changed %t, error %v, want %t", res.Changed, res.Err, changed)
		}
	}
	if diff := cmp.Diff([]string{"daemon-reload", "restart a.service"}, r.systemd.Log(t)); diff != "" {
		t.Errorf("actions (-want +got):\n%s", diff)
	}
}

// runner is a command.Runner of one function.
type runner func(context.Context, command.Cmd) ([]byte, error)

func (r runner) Run(ctx context.Context, c command.Cmd) ([]byte, error) { return r(ctx, c) }

func TestAfter_triesAReloadThatTheChangeDeclares(t *testing.T) {
	dir := t.TempDir()
	reloadable(t, dir)

	r, err := openReloading(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.tree.Close() }()

	pending := r.pending("one")
	pending.DeclaresReload = true

	// This change does not keep its promise, which only the attempt shows.
	target := after(pending, conf{r.tree, "/one"}, restart.Units{Reload: []string{"b.service"}}, nil)

	res := drift.Ensure(t.Context(), target, drift.Options{})
	if !res.Changed || res.Err == nil {
		t.Errorf("changed %t, error %v, want a change and a failed reload", res.Changed, res.Err)
	}
}

func TestVerify_skipsTheReloadOfAPrunedUnit(t *testing.T) {
	rec := record(restart.Restarting, "a.service=a1")
	rec.ReloadUnits = map[string]string{"a.service": "5"}

	pending := restart.Pending{
		Name:    "one",
		Journal: &memory{open: true, rec: rec},
		Run:     contract.Systemd{Dir: t.TempDir()},
		Note:    func(string) {},
		Final:   true,
	}

	if err := pending.Verify(t.Context()); err != nil {
		t.Error(err)
	}
}
