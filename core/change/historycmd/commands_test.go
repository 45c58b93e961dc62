package historycmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
)

type fixture struct {
	*hosttest.Fake
	entry    history.Entry
	secret   bool
	redo     []string
	firewall error
	enforced bool
	lost     []string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{Fake: hosttest.New(t)}
	f.Write("/etc/a", "0")

	return f
}

func (f *fixture) backends() Backends {
	return Backends{
		Redact:        func(_, text string) []byte { return []byte(strings.ReplaceAll(text, "hunter2", "")) },
		CheckFirewall: func(context.Context, plugin.Env, map[string]string) error { return f.firewall },
		IsEnforced:    func(*host.View, *history.Document) bool { return f.enforced },
		Overwritten: func(_ context.Context, _ *host.Tree, path string, _ host.Fingerprint) error {
			f.lost = append(f.lost, path)
			return nil
		},
	}
}

// begin records a change to a file, or the command "run" if the path is empty. With content, that is a rerun.
func (f *fixture) begin(d history.Document, path, content string) *history.Writer {
	w := history.Open(f.Tree).Write(f.entry)
	recorder := host.RecorderFunc(func(ctx context.Context, c host.Change) error {
		c.Document = d.Name
		c.Subject = "setting"
		c.Secret = f.secret
		c.Source, _ = json.Marshal(d)

		return w.Record(ctx, c)
	})

	if path == "" {
		f.Must(recorder(f.T.Context(), host.Change{UndoRecord: host.UndoRecord{Command: []string{"run"}, Redo: f.redo, Rerun: content != ""}}))
	} else {
		f.Must(f.Put(recorder, path, content))
	}

	return w
}

func (f *fixture) add(d history.Document, path, content string) {
	f.Must(f.begin(d, path, content).Close(f.T.Context(), &d))
}

func (f *fixture) command(c plugin.Command, settings any, args []string) (string, error) {
	var out strings.Builder

	env := f.Env()
	env.Out = &out
	env.Err = &out
	env.Args = args

	err := c.Run(f.T.Context(), env, settings)

	return out.String(), err
}

// undo checks the error, and returns the output.
func (f *fixture) undo(s undoSettings, want string, args ...string) string {
	f.T.Helper()

	out, err := f.command(undoCommand(f.backends()), &s, args)
	f.ExpectError(err, want)

	return out
}

var (
	applied = history.Document{Name: "a", Result: history.Applied}
	trusted = undoSettings{RunRootTools: true}
)

func TestUndo_goesFurtherBackOnlyByNumber(t *testing.T) {
	f := newFixture(t)
	f.add(history.Document{Name: "a", Result: history.Failed}, "/etc/a", "1")
	f.add(history.Document{Name: "a", Result: history.Applied, RetryOf: 1}, "/etc/a", "2")
	f.add(applied, "/etc/a", "3")

	f.undo(undoSettings{DryRun: true}, "")
	f.undo(undoSettings{Only: []string{"other"}}, "no document other")
	f.undo(undoSettings{Only: []string{"other"}}, "no document other", "3")

	for _, step := range [][2]string{{"", "2"}, {"4", "3"}, {"", "3"}, {"3", "2"}, {"", "2"}, {"1", "0"}} {
		f.undo(undoSettings{}, "", strings.Fields(step[0])...)
		f.Expect("/etc/a", step[1])
	}
}

func TestUndo_staysWithTheNewestAttempt(t *testing.T) {
	for name, attempt := range map[string]func(*fixture){
		"refused":     func(f *fixture) { f.Must(history.Open(f.Tree).NoteAttempt(t.Context(), 0)) },
		"rolled back": func(f *fixture) { f.add(history.Document{Name: "b", Result: history.RolledBack}, "/etc/b", "2") },
		"an undo that kept all": func(f *fixture) {
			f.Write("/etc/b", "by hand")
			f.undo(undoSettings{}, "kept", "1")
			f.undo(undoSettings{Force: true}, "")
			f.Expect("/etc/b", "missing")
		},
	} {
		f := newFixture(t)
		f.add(applied, "/etc/b", "1")
		f.add(applied, "/etc/a", "1")
		attempt(f)

		if out := f.undo(undoSettings{Force: true}, ""); !strings.Contains(out, "keel undo 2") || f.Read("/etc/a") != "1" {
			t.Errorf("%s: %s", name, out)
		}
	}
}

func TestUndo_keepsALaterEditOrItsCopy(t *testing.T) {
	f := newFixture(t)
	f.add(applied, "/etc/a", "1")
	f.Write("/etc/a", "by hand")

	f.undo(undoSettings{DryRun: true}, "would not be undone completely")
	f.undo(undoSettings{}, "kept /etc/a")
	f.Expect("/etc/a", "by hand")

	f.undo(undoSettings{Force: true}, "")
	f.Expect("/etc/a", "0")

	f.undo(undoSettings{}, "", "2")
	f.Expect("/etc/a", "by hand")

	if fmt.Sprint(f.lost) != "[/etc/a]" {
		t.Errorf("the backends have heard of %q", f.lost)
	}
}

func TestUndo_neverPassesOverDamage(t *testing.T) {
	const second = history.Dir + "/00000002"

	for want, damage := range map[string]func(*fixture){
		"change 2 is not in the history": func(f *fixture) { f.Must(os.RemoveAll(f.Root + second)) },
		"change 2 is unreadable":         func(f *fixture) { f.Write(second+"/entry.json", "") },
		"has no records":                 func(f *fixture) { f.Write(second+"/records", "") },
		"change 2 is damaged":            func(f *fixture) { f.Write(second+"/records", f.Read(second+"/records")+"x\n") },
	} {
		f := newFixture(t)
		f.add(applied, "/etc/a", "1")
		f.add(applied, "/etc/b", "2")
		damage(f)

		f.undo(undoSettings{}, want)
		f.Expect("/etc/a", "1")
		f.Expect("/etc/b", "2")

		_, err := f.command(historyCommand(f.backends()), &historySettings{}, []string{"/etc"})
		f.ExpectError(err, want)

		f.undo(undoSettings{}, "", "1")
		f.Expect("/etc/a", "0")
	}
}

func TestUndo_refusesALockoutUnlessAllowed(t *testing.T) {
	f := newFixture(t)
	f.Write(hosttest.Keys, "")
	f.add(applied, hosttest.Keys, hosttest.Key(1))
	f.add(applied, "/etc/a", "1")

	f.undo(undoSettings{Force: true, DryRun: true}, "last administrator", "1")

	f.firewall = errors.New("port 22 is closed")
	f.undo(undoSettings{}, "port 22")
	f.Expect("/etc/a", "1")

	var allowed undoSettings
	allowed.AllowLockout = true

	f.undo(allowed, "", "1")
	f.Expect(hosttest.Keys, "")
}

func TestUndo_runsOnlyCommandsThatAreSafe(t *testing.T) {
	f := newFixture(t)
	f.add(applied, "", "")
	f.add(applied, "", "")

	f.undo(undoSettings{}, "--run-root-tools")
	f.undo(trusted, "change 2 has set it since", "1")

	f.entry.Live = true
	f.add(applied, "", "")
	f.undo(trusted, "not the live system")

	f.Boot()

	timed := trusted
	timed.ConfirmWithin = "1h"
	timed.Force = true // because change 3 is still in effect
	f.undo(timed, "--confirm-within could not revert run", "2")

	running := f.begin(applied, "", "")
	f.undo(trusted, "still in progress")

	f.Write("/var/lib/keel/rollout/a/pending", "")
	f.Must(running.Close(t.Context(), &history.Document{Name: "a", Watchdog: "a"}))
	f.undo(trusted, "still in progress")

	f.Must(f.Tree.Own().Rename("/var/lib/keel/rollout/a/pending", "/var/lib/keel/rollout/a/aborted"))
	f.undo(trusted, "still in progress")

	if f.Ran() != "" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestUndo_reportsAUnitThatFailsAndAnAgent(t *testing.T) {
	f := newFixture(t)
	f.Boot()
	f.Systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
	f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Fails = 9 })

	f.enforced = true
	f.add(history.Document{Name: "a", Sensitive: true, Units: restart.Units{Restart: []string{"a.service"}}}, "/etc/a", "1")

	if out := f.undo(trusted, "run keel undo 2"); !strings.Contains(out, "spec.suspend") {
		t.Errorf("it does not mention the agent:\n%s", out)
	}
}

func TestCommands_showNoSecret(t *testing.T) {
	for name, tt := range map[string]struct {
		doc     history.Document
		path    string
		prepare func(*fixture)
		shown   string // by default, and with --show-private
	}{
		"public":    {applied, "/etc/a", func(*fixture) {}, "true true "},
		"sensitive": {history.Document{Name: "a", Sensitive: true}, "/etc/a", func(*fixture) {}, "false false "},
		"redacted":  {history.Document{Name: "a", Redacted: true}, "/etc/a", func(*fixture) {}, "false true "},
		"keys":      {applied, "/etc/authorized_keys", func(*fixture) {}, "false true "},
		"mode":      {applied, "/etc/a", func(f *fixture) { f.Must(os.Chmod(f.Root+"/etc/a", 0o640)) }, "false true "},
		"directory": {applied, "/etc/ssh/a", func(f *fixture) { f.Must(os.Chmod(f.Root+"/etc", 0o750)) }, "false true "},
		"once a Secret": {applied, "/etc/a", func(f *fixture) {
			f.secret = true
			f.add(applied, "/etc/a", "hunter2\n")
			f.secret = false
		}, "false false "},
	} {
		f := newFixture(t)
		f.Write(tt.path, "hunter2")
		tt.prepare(f)
		f.add(tt.doc, tt.path, "new")

		settings := []displaySettings{{}, {ShowPrivate: true}}
		planned := ""
		listed := ""

		for _, s := range settings {
			planned += fmt.Sprint(strings.Contains(f.undo(undoSettings{DryRun: true, displaySettings: s}, ""), "hunter2"), " ")
		}

		f.undo(undoSettings{}, "")

		for _, s := range settings {
			out, err := f.command(historyCommand(f.backends()), &historySettings{displaySettings: s}, []string{tt.path})
			f.Must(err)

			listed += fmt.Sprint(strings.Contains(out, "hunter2"), " ")
		}

		if planned != tt.shown || listed != tt.shown {
			t.Errorf("%s: the dry run shows it: %s; the history: %s", name, planned, listed)
		}
	}
}

func TestUndo_rerunsACommandOnlyOnRequest(t *testing.T) {
	f := newFixture(t)
	f.add(applied, "", "import")

	if f.undo(trusted, "--rerun"); f.Ran() != "" {
		t.Errorf("ran %q", f.Ran())
	}

	if f.undo(undoSettings{RunRootTools: true, Rerun: true}, "", "1"); f.Ran() != "run" {
		t.Errorf("on request, ran %q", f.Ran())
	}
}

func TestUndo_ofALateRetryLeavesItsFirstAttempt(t *testing.T) {
	f := newFixture(t)
	f.add(history.Document{Name: "a", Result: history.Failed}, "/etc/a", "1")
	f.add(history.Document{Name: "b"}, "/etc/b", "")
	f.add(history.Document{Name: "a", RetryOf: 1}, "/etc/a", "2")

	f.undo(undoSettings{}, "")
	f.Expect("/etc/a", "1")
}

func TestUndo_ofAnUndoMakesTheChangeAgain(t *testing.T) {
	f := newFixture(t)
	f.redo = []string{"redo"}
	f.add(applied, "", "")

	for _, number := range []string{"1", "2", "1"} {
		f.undo(trusted, "", number)
	}

	if f.Ran() != "run; redo; run" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestUndo_leavesTheRepairOfAnAgent(t *testing.T) {
	f := newFixture(t)
	f.add(applied, "/etc/b", "")

	f.entry.Agent = true
	f.add(history.Document{Name: "b", Repair: true}, "/etc/a", "repaired")

	f.undo(undoSettings{}, "")
	f.Expect("/etc/a", "repaired")
	f.Expect("/etc/b", "")
}
