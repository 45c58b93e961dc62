package watchdog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/must"
)

func TestRevert_needsAnAbort(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})
	f.change("/etc/a", "new")

	must.NoError(t, f.tx.Revert(t.Context()))
	must.NoError(t, f.tx.Commit())
	must.NoError(t, f.tx.Revert(t.Context()))
	f.expectFile("/etc/a", "new")

	must.NoError(t, f.tx.Close(t.Context()))
	must.NoError(t, f.tx.BeginRevert(t.Context(), Update{}, "undone"))
	must.NoError(t, f.tx.Revert(t.Context()))
	f.expectFile("/etc/a", "old")
}

func TestRevert_undoesEachRecordOnceAndInOrder(t *testing.T) {
	f := newFixture(t)
	f.write("/earlier-journal", "work")
	f.begin(Update{Journals: []string{"/earlier-journal", "/journal"}})

	f.write("/journal", "work")
	f.change("/etc/a", "new")
	f.change("/etc/a", "newer")
	f.record(host.UndoRecord{Command: []string{"2"}})
	f.record(host.UndoRecord{Command: []string{"1"}})
	f.record(host.UndoRecord{Command: []string{"3"}, Deferred: true})
	f.record(host.UndoRecord{Command: []string{"4"}, Deferred: true, Repeat: true})
	f.record(host.UndoRecord{Command: []string{"5"}, Deferred: true, Repeat: true})

	if problems := f.rollBack(); problems != "" || strings.Join(f.ran, "") != "12345" {
		t.Errorf("ran %q, with the problems %q", f.ran, problems)
	}

	f.expectFile("/etc/a", "old")
	f.expectFile("/journal", "")
	f.expectFile("/earlier-journal", "work")
}

func TestRevert_neverClaimsMoreThanItDid(t *testing.T) {
	for name, damage := range map[string]func(*fixture){
		"an irreversible change": func(f *fixture) { f.record(host.UndoRecord{Irreversible: "a package"}) },
		"a command fails":        func(f *fixture) { f.record(host.UndoRecord{Command: []string{"false"}}) },
		"the log is gone":        func(f *fixture) { must.NoError(f.t, os.RemoveAll(f.root+f.tx.path("undo"))) },
		"a record is damaged":    func(f *fixture) { f.write(f.tx.path("undo/records"), "{\n") },
		"it may not reboot":      func(f *fixture) { f.write(f.tx.path(rebootDone), "") },
		"a unit stays down": func(f *fixture) {
			f.systemd.Change(f.t, func(s *contract.SystemdState) { s.Units["a.service"].Fails = 9 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.onReboot = func() { t.Fatal("the host has rebooted") }
			f.systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})

			f.begin(Update{Units: restart.Units{Restart: []string{"a.service"}}})
			f.change("/etc/a", "new")
			damage(f)

			if f.rollBack() == "" {
				t.Error("the rollback reports no problem")
			}
		})
	}
}

func TestResult_thatIsLostIsAProblem(t *testing.T) {
	for _, content := range []string{"{", `{"formatVersion":1,"deadline":1}`} {
		f := newFixture(t)
		f.write(f.tx.path(string(Reverted)), content)

		if result := f.tx.Result(); len(result.Problems) == 0 {
			t.Errorf("%s: got %+v", content, result)
		}
	}
}

func TestRevert_withholdsOutputThatMayBeSecret(t *testing.T) {
	for update, shown := range map[string]bool{
		`{"formatVersion":1,"sensitive":false}`: true,
		`{"formatVersion":1,"sensitive":true}`:  false,
		"damaged":                               false,
	} {
		f := newFixture(t)
		f.record(host.UndoRecord{Command: []string{"false"}})
		f.write(f.tx.path(string(Pending)), update)

		if problems := f.rollBack(); strings.Contains(problems, "swordfish") != shown {
			t.Errorf("%s: got %q", update, problems)
		}
	}
}

func TestRevert_startsOnlyWhatRanBefore(t *testing.T) {
	f := newFixture(t)
	f.systemd.Add(t, "running.service", contract.SystemdUnit{Type: "simple"})
	f.systemd.Add(t, "killed.service", contract.SystemdUnit{Type: "simple"})
	f.systemd.Add(t, "stopped.service", contract.SystemdUnit{})

	f.begin(Update{Units: restart.Units{Restart: []string{"running.service", "killed.service", "stopped.service"}}})
	f.change("/etc/a", "new")
	f.systemd.Change(t, func(s *contract.SystemdState) { s.Units["killed.service"].Active = "inactive" })
	f.rollBack()

	want := []string{"daemon-reload", "restart running.service", "start killed.service"}
	if diff := cmp.Diff(want, f.systemd.Log(t)); diff != "" {
		t.Errorf("systemd (-want +got):\n%s", diff)
	}
}

func TestRevert_bootsIntoTheRestoredFilesOnce(t *testing.T) {
	ctx, shutdown := context.WithCancel(t.Context())
	defer shutdown()

	f := newFixture(t)
	f.onReboot = shutdown

	f.begin(Update{MayReboot: true})
	f.change("/etc/a", "new")
	f.write(f.tx.path(rebootDone), "")
	must.NoError(t, f.tx.Abort(ctx, "a test"))

	if err := f.tx.Revert(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want a shutdown", err)
	}

	f.expectFile("/etc/a", "old")
	f.expectPhase(Aborted)

	f.boot()
	f.onReboot = func() { t.Fatal("the host has rebooted again") }

	if problems := f.rollBack(); problems != "" {
		t.Error(problems)
	}
}

func TestRevert_waitsForAPackageManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.begin(Update{})
		f.change("/etc/a", "new")

		remaining := 3

		f.tx.run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
			if remaining == 0 || !slices.Contains(c.Argv, "keel-*.service") {
				return f.Run(ctx, c)
			}

			remaining--
			f.expectFile("/etc/a", "new")

			return []byte("Id=-.slice\nActiveState=active\n\n" +
				"Id=keel-apt.service\nActiveState=active\nTransient=yes\nRuntimeMaxUSec=1h\n"), nil
		})

		if problems := f.rollBack(); problems != "" || remaining > 0 {
			t.Errorf("it ended %d polls early, with the problems %q", remaining, problems)
		}
	})
}

func TestRevert_killsOnlyAnAgentThatHoldsTheLock(t *testing.T) {
	const installing = AgentLockHolder + ", installing"

	for name, killed := range map[string]bool{AgentLockHolder: true, "keel apply": false, installing: false} {
		who := strings.TrimSuffix(name, ", installing")
		holder := exec.CommandContext(t.Context(), "cat")

		input, err := holder.StdinPipe()
		must.NoError(t, err)
		must.NoError(t, holder.Start())

		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), agentGracePeriod+time.Second)
			defer cancel()

			f := newFixture(t)

			if name == installing {
				f.write("/run/systemd/transient/keel-packages.service", "")
			}

			unlock, err := f.tx.tree.Lock(ctx, who)
			must.NoError(t, err)

			defer unlock()

			f.write(f.tx.path(string(Aborted)), "")
			f.write("/run/keel/lock", fmt.Sprintln(holder.Process.Pid, who))

			if f.tx.Revert(ctx) == nil {
				t.Error("the rollback did not wait for the lock")
			}
		})

		must.NoError(t, input.Close())

		if err := holder.Wait(); (err != nil) != killed {
			t.Errorf("%s ended with %v", name, err)
		}
	}
}

func TestRevert_keepsWhatItOverwritesInTheHistory(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})
	f.record(host.UndoRecord{Command: []string{"true"}, Source: []byte("{}")})
	f.change("/etc/a", "new")
	f.write("/etc/a", "by hand")

	f.rollBack()
	f.expectFile("/etc/a", "old")

	records, err := history.Open(f.tx.tree).Records(1)
	must.NoError(t, err)

	text, _ := records[0].Log().TextBefore(records[0])
	if cause := f.tx.Result().Cause; string(text) != "by hand" || !strings.Contains(cause, "/etc/a") {
		t.Errorf("the history has %q, and the cause is %q", text, cause)
	}
}

func TestRevert_needsNoHistory(t *testing.T) {
	f := newFixture(t)
	f.write(history.Dir, "not a directory")
	f.begin(Update{})
	f.change("/etc/a", "new")
	f.write("/etc/a", "by hand")

	if problems := f.rollBack(); problems != "" {
		t.Error(problems)
	}

	f.expectFile("/etc/a", "old")
}

func TestRevert_afterTheCommitIsGuardedAndKeepsLaterChanges(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		f := newFixture(t)
		hosttest.Administered(t, f.root)
		f.write(hosttest.Keys, "")

		f.begin(Update{})
		f.change(hosttest.Keys, hosttest.Key(1))
		f.change("/etc/a", "new")
		must.NoError(t, f.tx.Commit())
		must.NoError(t, f.tx.Close(t.Context()))

		f.write("/etc/a", "by hand")
		must.NoError(t, f.tx.BeginRevert(t.Context(), Update{AllowLockout: allowed}, "undone"))

		if f.rollBack() == "" {
			t.Error("it reports no problem")
		}

		f.expectFile("/etc/a", "by hand")
		f.expectFile(hosttest.Keys, map[bool]string{false: hosttest.Key(1)}[allowed])
	}
}

func TestRevert_keepsWhatTheLastAdministratorNowNeeds(t *testing.T) {
	const rule = "dana ALL=NOPASSWD: ALL"

	f := newFixture(t)
	hosttest.Administered(t, f.root)

	f.begin(Update{})
	f.change("/etc/sudoers.d/dana", rule)
	f.write(hosttest.Keys, "")

	if problems := f.rollBack(); !strings.Contains(problems, "dana is the last administrator") {
		t.Errorf("got %q", problems)
	}

	f.expectFile("/etc/sudoers.d/dana", rule)
}

func TestNoteRunningState_findsTheUnitsThatMustReturn(t *testing.T) {
	const units = `Id=-.slice

Id=ssh.service ActiveState=active UnitFileState=enabled

Id=stopped.service ActiveState=inactive UnitFileState=enabled

Id=on-demand.service ActiveState=active

Id=transient.service ActiveState=active UnitFileState=enabled Transient=yes

Id=keel-confirm-rollback.service ActiveState=active UnitFileState=enabled`

	f := newFixture(t)
	f.tx.run = command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
		return []byte(strings.ReplaceAll(units, " ", "\n")), nil
	})

	var u Update
	must.NoError(t, f.tx.noteRunningState(t.Context(), &u))

	if got := strings.Join(u.Active, " "); got != "ssh.service" {
		t.Errorf("got %s", got)
	}
}

func TestRevertAndClose_leavesTheNextUpdateAlone(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})

	_, err := f.tx.RevertAndClose(t.Context())
	must.NoError(t, err)
	f.expectPhase(Pending)
}

func TestRevert_thatIsInterruptedIsNotFinished(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	f := newFixture(t)
	f.onReboot = cancel
	f.begin(Update{})
	f.change("/etc/a", "new")
	f.record(host.UndoRecord{Command: []string{"start", "reboot.target"}})
	must.NoError(t, f.tx.Abort(ctx, "a test"))

	if err := f.tx.Revert(ctx); err == nil {
		t.Error("no error")
	}

	f.expectPhase(Aborted)
}

func TestRevert_leavesEmergencyMode(t *testing.T) {
	for _, bootFails := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.begin(Update{})
			f.change("/etc/a", "new")
			f.systemd.Add(t, "emergency.target", contract.SystemdUnit{Type: "simple"})

			f.tx.run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
				if slices.Contains(c.Argv, "default.target") && !bootFails {
					c.Argv = []string{"systemctl", "stop", "--", "emergency.target"}
				}

				return f.Run(ctx, c)
			})

			problems := f.rollBack()
			hasLeft := slices.Contains(f.systemd.Log(t), "stop emergency.target")

			if hasLeft == bootFails || strings.Contains(problems, "emergency mode") != bootFails {
				t.Errorf("it has left: %t; the problems are %q", hasLeft, problems)
			}
		})
	}
}

func TestRevert_startsWhatADocumentFoundRunning(t *testing.T) {
	f := newFixture(t)
	f.systemd.Add(t, "a.service", contract.SystemdUnit{})

	f.begin(Update{}) // a confirmation does not know the documents yet
	f.record(host.UndoRecord{Command: []string{"true"}, Source: []byte(`{"running":["a.service"]}`)})

	if problems := f.rollBack(); problems != "" || !slices.Contains(f.systemd.Log(t), "start a.service") {
		t.Errorf("the unit was not started; the problems are %q", problems)
	}
}

func TestRevert_repeatsTheHealthChecksOfAllDocuments(t *testing.T) {
	f := newFixture(t)
	f.tx.name = Confirm
	f.tx.run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "sh" {
			c.Argv = []string{"false"}
		}

		return f.Run(ctx, c)
	})

	f.begin(Update{})
	f.record(host.UndoRecord{Command: []string{"true"}, Source: []byte(`{"name":"a"}`)})
	f.record(host.UndoRecord{Command: []string{"true"}, Source: []byte(`{"name":"b","healthChecks":{"checks":["check"]}}`)})

	if problems := f.rollBack(); !strings.Contains(problems, "still failing: healthChecks[0] of b") {
		t.Errorf("the problems are %q", problems)
	}
}
