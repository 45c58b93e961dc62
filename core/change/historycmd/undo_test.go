package historycmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
)

// addRecord adds a change in which each document has the same record.
func (f *fixture) addRecord(r host.UndoRecord, documents ...*history.Document) {
	w := history.Open(f.Tree).Write(f.entry)

	for _, d := range documents {
		r.Document = d.Name
		f.Must(w.Record(f.T.Context(), host.Change{UndoRecord: r}))
	}

	f.Must(w.Close(f.T.Context(), documents...))
}

func TestUndo_withholdsTheCommandsOfAnySensitiveDocument(t *testing.T) {
	for d, shown := range map[*history.Document]bool{
		{Name: "a"}:                   true,
		{Name: "a", Sensitive: true}:  false,
		{Name: "a", QuietUnits: true}: false,
	} {
		f := newFixture(t)
		f.addRecord(host.UndoRecord{Command: []string{"login", "hunter2"}}, d, &history.Document{Name: "b"})

		if out := f.undo(undoSettings{DryRun: true}, ""); strings.Contains(out, "hunter2") != shown {
			t.Errorf("%+v: got %s", d, out)
		}
	}
}

func TestCommands_showNoSecretOfAnAccount(t *testing.T) {
	change := &host.AccountState{
		Kind:   "user",
		Name:   "dana",
		Before: map[string]string{"uid": "1001", "gid": "1001", "comment": "hunter2", "password": "$y$old"},
		After:  map[string]string{"uid": "1001", "gid": "1001", "password": "$y$hash"},
	}

	for _, secret := range []bool{false, true} {
		f := newFixture(t)
		f.addRecord(host.UndoRecord{Account: change, Secret: secret}, new(applied))

		listed, err := f.command(historyCommand(f.backends()), &historySettings{}, []string{"1"})
		f.Must(err)

		for _, out := range []string{listed, f.undo(undoSettings{DryRun: true}, "")} {
			if strings.Contains(out, "hunter2") == secret || strings.Contains(out, "$y$") {
				t.Errorf("secret: %t; got %s", secret, out)
			}
		}
	}
}

func TestCommands_needRoot(t *testing.T) {
	f := newFixture(t)

	env := f.Env()
	env.Root = "/"
	env.UID = 1000

	f.ExpectError(new(undoSettings).run(t.Context(), env, f.backends(), f.Tree), "root")
	f.ExpectError(confirmCommand().Run(t.Context(), env, confirmCommand().Settings()), "only root")
}

func TestUndo_guessesNoNumber(t *testing.T) {
	f := newFixture(t)
	f.add(applied, "/etc/a", "1")

	for _, args := range []string{"0", "1 2", "last"} {
		f.undo(undoSettings{}, "specify the number", strings.Fields(args)...)
		f.Expect("/etc/a", "1")
	}
}

func TestUndo_keepsWhatAnotherDocumentNeeds(t *testing.T) {
	f := newFixture(t)
	f.add(applied, "/etc/b", "1")

	b := f.backends()
	b.Needed = func(_ *host.Tree, undone []string) func(*host.UndoRecord) string {
		return func(*host.UndoRecord) string { return fmt.Sprint("not only ", undone, " declares it") }
	}

	_, err := f.command(undoCommand(b), &undoSettings{}, nil)
	f.ExpectError(err, "not only [a] declares it")
	f.Expect("/etc/b", "1")
}

func TestUndo_isGuardedAgainstItsCommands(t *testing.T) {
	f := newFixture(t)
	f.Boot()
	f.Write(access.SSHDProgram, "")
	f.Systemd.Add(t, "ssh.service", contract.SystemdUnit{Type: "simple"})

	f.addRecord(host.UndoRecord{Command: []string{"systemctl", "stop", "ssh"}}, new(applied))
	f.undo(undoSettings{DryRun: true}, "without ssh.service")

	f.OnCommand = func(c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "run" {
			f.Write(hosttest.Keys, "")
		}

		return nil, nil
	}

	f.add(applied, "", "")
	f.undo(trusted, "last administrator")
	f.Expect(hosttest.Keys, hosttest.Key(1))

	if got := history.Open(f.Tree).Latest()["a"].Result; got != history.Applied {
		t.Errorf("the change is %s", got)
	}
}

func TestUndo_refusesRestartsThatItCannotMake(t *testing.T) {
	f := newFixture(t)
	f.add(history.Document{Name: "a", Units: restart.Units{Restart: []string{"a.service"}}}, "/etc/a", "1")

	env := f.Env()
	env.Root = "/"
	env.Out = io.Discard

	f.ExpectError(new(undoSettings).run(t.Context(), env, f.backends(), f.Tree), "without systemd")

	f.Boot()
	f.undo(undoSettings{}, "--run-root-tools")
	f.Expect("/etc/a", "1")
}

func TestUndo_abortsAnUnconfirmedChangeOnlyIfThatIsMeant(t *testing.T) {
	f := newFixture(t)
	f.Boot()
	f.add(applied, "/etc/b", "1")

	w := watchdog.Open(f.Tree, f.Env(), watchdog.Confirm)
	f.Must(errors.Join(
		w.Save(t.Context(), string(watchdog.Pending), watchdog.Update{}),
		f.Put(w.Log(), "/etc/a", "1"),
		w.Log().Record(t.Context(), host.Change{UndoRecord: host.UndoRecord{Irreversible: "package a"}}),
	))

	f.undo(undoSettings{RunRootTools: true, DryRun: true}, "")
	f.undo(undoSettings{}, "--run-root-tools")
	f.undo(undoSettings{RunRootTools: true, Only: []string{"a"}}, "not confirmed yet")
	f.undo(trusted, "not confirmed yet", "1")
	f.Expect("/etc/a", "1")

	f.undo(trusted, "rollback incomplete")
	f.Expect("/etc/a", "0")
	f.Expect("/etc/b", "1")
}

func TestUndo_revertsOnlyTheNamedDocument(t *testing.T) {
	f := newFixture(t)
	f.addRecord(host.UndoRecord{Command: []string{"run"}}, new(applied), &history.Document{Name: "b"})

	if f.undo(undoSettings{RunRootTools: true, Only: []string{"b"}}, ""); f.Ran() != "run" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestUndo_runsNoAccountToolOfAnUntrustedTree(t *testing.T) {
	f := newFixture(t)
	f.addRecord(host.UndoRecord{Account: &host.AccountState{Kind: "group", Name: "adm", After: map[string]string{"gid": "4"}}}, new(applied))

	f.undo(undoSettings{Force: true}, "--run-root-tools")
}

func TestSelection_isAsCarefulAsAnyOfItsDocuments(t *testing.T) {
	careful := &history.Document{
		Sensitive:    true,
		Redacted:     true,
		QuietUnits:   true,
		HealthChecks: &history.HealthChecks{Checks: []string{"a"}, Required: []string{"b"}, MinReady: 1, UnhealthyTimeout: 2, Deadline: 3},
	}
	plain := history.Version{Document: &history.Document{HealthChecks: &history.HealthChecks{}}}

	s := selection{versions: []history.Version{plain, {Document: careful}, plain}}
	if diff := cmp.Diff(careful, s.Document()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestUndo_startsOnlyWhatAnInterruptedChangeHasLeftDownUnderRC(t *testing.T) {
	for result, want := range map[history.Result]string{
		history.Applied:     "service sshd onereload",
		history.Interrupted: "service sshd onereload; service a onestart",
	} {
		rc := hosttest.NewFreeBSD(t)

		f := newFixture(t)
		f.Fake = rc.Fake

		units := restart.Units{Restart: []string{"a", "b"}, Reload: []string{"sshd"}}
		f.add(history.Document{Name: "a", Units: units, Running: []string{"a.service"}, Result: result}, "/etc/a", "1")

		var warnings strings.Builder

		env := rc.Env()
		env.Out = io.Discard
		env.Err = &warnings

		f.Must(new(undoSettings).run(t.Context(), env, f.backends(), f.Tree))

		if f.Ran() != want || !strings.Contains(warnings.String(), "run service b onestart") {
			t.Errorf("%s: ran %q, and said %s", result, f.Ran(), &warnings)
		}
	}
}

func TestUndo_recordsWhatItCannotUndo(t *testing.T) {
	f := newFixture(t)
	f.addRecord(host.UndoRecord{Irreversible: "command migrate"}, new(applied))

	store := history.Open(f.Tree)

	for _, force := range []bool{false, true} {
		f.undo(undoSettings{Force: force}, "not undone completely", "1")

		listed, err := f.command(historyCommand(f.backends()), &historySettings{}, []string{"1"})
		if err != nil || !strings.Contains(listed, "partly undone") || !strings.Contains(listed, "cannot be undone: command migrate") {
			t.Errorf("got %v:\n%s", err, listed)
		}

		if unresolved, err := store.Unresolved(); err != nil || (len(unresolved) == 0) != force {
			t.Errorf("with force %t, keel status would report %q, %v", force, unresolved, err)
		}
	}
}

func TestUndo_bringsBackWhatRanBefore(t *testing.T) {
	ran := []string{"a.service"}

	for name, tt := range map[string]struct {
		doc     history.Document
		state   string
		fails   int
		want    string
		wantErr string
	}{
		"it has failed":           {doc: history.Document{Running: ran}, state: "failed", want: "active"},
		"it cannot start":         {doc: history.Document{Running: ran}, state: "failed", fails: 9, want: "failed", wantErr: "a.service"},
		"the change stopped it":   {doc: history.Document{Running: ran, Stopped: ran}, state: "inactive", want: "active"},
		"somebody has stopped it": {doc: history.Document{Running: ran}, state: "inactive", want: "inactive"},
		"it had failed before":    {state: "failed", fails: 9, want: "failed"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.Boot()
			f.Systemd.Add(t, "a.service", contract.SystemdUnit{Reloads: true, Fails: tt.fails})
			f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Active = tt.state })

			tt.doc.Name = "a"
			tt.doc.Result = history.Failed
			tt.doc.Units.Reload = ran

			f.add(tt.doc, "/etc/a", "1")
			f.undo(trusted, tt.wantErr)

			f.Systemd.Change(t, func(s *contract.SystemdState) {
				if got := s.Units["a.service"].Active; got != tt.want {
					t.Errorf("the unit is %s", got)
				}
			})
		})
	}
}

func TestUndo_failsWhileAHealthCheckStillFails(t *testing.T) {
	check := []string{"check"}

	for _, tt := range []struct {
		name    string
		a, b    history.HealthChecks
		wantErr string
	}{
		{name: "of the first document", a: history.HealthChecks{Checks: check}, wantErr: "still failing: healthChecks[0] of a"},
		{name: "of a later document", b: history.HealthChecks{Checks: check}, wantErr: "still failing: healthChecks[0] of b"},
		{name: "that needs what is undone", b: history.HealthChecks{Checks: check, Dependent: check}},
		{name: "that needs what stays", a: history.HealthChecks{Checks: check, Dependent: check}, wantErr: "--skip-rollout"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()

			f := newFixture(t)
			f.Boot()
			f.Write("/etc/systemd/system/.keep", "")
			f.Systemd.Add(t, watchdog.ApplyUnit, contract.SystemdUnit{})

			f.OnCommand = func(c command.Cmd) ([]byte, error) {
				if c.Argv[0] == "sh" {
					return nil, &command.ExitError{Code: 1}
				}

				return nil, nil
			}

			// The first two documents allow no time for a recovery, and the deadline of the third lets the undo itself finish.
			f.addRecord(host.UndoRecord{Command: []string{"run"}},
				&history.Document{Name: "a", HealthChecks: &tt.a},
				&history.Document{Name: "b", HealthChecks: &tt.b},
				&history.Document{Name: "c", HealthChecks: &history.HealthChecks{Deadline: time.Hour, UnhealthyTimeout: time.Hour}})

			f.undo(trusted, tt.wantErr)
		})
	}
}

func TestSelection_guardsTheUndoOnlyWithChecksThatCanStillPass(t *testing.T) {
	s := selection{versions: []history.Version{
		{Document: &history.Document{Name: "install"}},
		{Document: &history.Document{Name: "site", HealthChecks: &history.HealthChecks{
			Checks:    []string{"curl site", "ping gateway"},
			Dependent: []string{"curl site"},
		}}},
	}}

	if diff := cmp.Diff([]string{"ping gateway"}, s.Document().HealthChecks.Checks); diff != "" {
		t.Error(diff)
	}
}

func TestUndo_startsWhatItsFirstAttemptHasLeftDown(t *testing.T) {
	f := newFixture(t)
	f.Boot()
	f.Systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
	f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Fails = 2 })

	unit := []string{"a.service"}
	f.add(history.Document{Name: "a", Result: history.Applied, Units: restart.Units{Restart: unit}, Running: unit}, "/etc/a", "1")
	f.undo(trusted, "to try again, run keel undo 1")

	// After systemctl reset-failed, the unit looks as if somebody had stopped it.
	f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Active = "inactive" })
	f.undo(trusted, "", "1")

	if log := f.Systemd.Log(t); log[len(log)-1] != "start a.service" {
		t.Errorf("ran %q", log)
	}
}

func TestUndo_forceAcceptsACommandThatKeepsFailing(t *testing.T) {
	f := newFixture(t)
	f.addRecord(host.UndoRecord{Command: []string{"broken"}}, new(applied))
	f.OnCommand = func(command.Cmd) ([]byte, error) { return nil, io.EOF }

	// The first attempt accepts nothing, because the user has not seen the failure yet.
	for _, wantReported := range []bool{true, false} {
		f.undo(undoSettings{Force: true, RunRootTools: true}, "not undone completely", "1")

		if unresolved, err := history.Open(f.Tree).Unresolved(); err != nil || (len(unresolved) > 0) != wantReported {
			t.Errorf("keel status would report %v, %v; want a report: %t", unresolved, err, wantReported)
		}
	}
}
