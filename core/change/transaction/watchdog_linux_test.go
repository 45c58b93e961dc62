package transaction

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/statetest"
)

// finishedAt is when a command ends, in clock ticks.
const finishedAt = 100

// booted returns a host on which the watchdogs can start. Its health checks pass while /etc/motd is old.
func booted(t *testing.T, o Options) fixture {
	f := newFixture(t, o)
	f.Boot()
	f.Write("/etc/systemd/system/.keep", "")
	f.Systemd.Add(t, watchdog.ConfirmUnit, contract.SystemdUnit{})
	f.Systemd.Add(t, watchdog.ApplyUnit, contract.SystemdUnit{})

	f.OnCommand = func(c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "sh" && f.Read("/etc/motd") != "old" {
			return nil, &command.ExitError{Code: 1, Stderr: "sick"}
		}

		return []byte(appliancetest.ProcStat(9, "cat", 1, finishedAt)), nil
	}

	return f
}

// confirmFrom confirms through an SSH connection that was opened at some time, or whose server is
// unreadable if that is 0.
func (f fixture) confirmFrom(opened int) error {
	self := os.Getpid()
	server := self + 1

	f.Write(fmt.Sprintf("/proc/%d/stat", self), appliancetest.ProcStat(self, "keel", server, 2*finishedAt))
	f.Write(fmt.Sprintf("/proc/%d/stat", server), "")

	if opened > 0 {
		f.Write(fmt.Sprintf("/proc/%d/stat", server), appliancetest.ProcStat(server, "sshd", 0, opened))
	}

	confirmed, err := Confirm(f.T.Context(), f.Env(), f.Tree)
	if confirmed != (err == nil) {
		f.T.Errorf("got %t, %v", confirmed, err)
	}

	return err
}

func TestConfirm_needsALoginFromAfterTheChange(t *testing.T) {
	f := booted(t, Options{ConfirmWithin: time.Hour})

	f.Must(f.run(fake{do: func() error {
		f.ExpectError(f.confirmFrom(finishedAt+1), "is still running")
		return nil
	}}))

	f.expectResult(history.Unconfirmed)
	f.ExpectError(f.confirmFrom(finishedAt-1), "opened before the change")
	f.ExpectError(f.confirmFrom(0), "cannot read the processes")
	f.ExpectError(f.run(fake{}), "not confirmed yet")

	f.Must(errors.Join(f.confirmFrom(finishedAt+1), CheckIdle(f.Env(), f.Tree)))
	f.expectResult(history.Applied)
	f.Expect("/var/lib/keel/watchdog/confirm/undo/content", "missing")
}

func TestConfirm_tooLate(t *testing.T) {
	f := booted(t, Options{ConfirmWithin: time.Hour})
	w := watchdog.Open(f.Tree, f.Env(), watchdog.Confirm)

	f.ExpectError(f.run(fake{do: func() error { return w.Abort(t.Context(), "a test") }}), "the watchdog is reverting")
	f.ExpectError(CheckIdle(f.Env(), f.Tree), "is being reverted")
	f.ExpectError(f.confirmFrom(finishedAt+1), "too late")

	f.Must(w.Revert(t.Context()))
	f.ExpectError(f.confirmFrom(finishedAt+1), "too late")
	f.Expect("/etc/motd", "old")
	f.expectResult(history.RolledBack)
}

func TestAbort_needsNoHistory(t *testing.T) {
	f := booted(t, Options{ConfirmWithin: time.Hour})
	f.Must(errors.Join(f.run(fake{}), os.RemoveAll(f.Root+history.Dir)))

	_, err := Abort(t.Context(), f.Env(), f.Tree, "a test")
	f.Must(errors.Join(err, CheckIdle(f.Env(), f.Tree)))
	f.Expect("/etc/motd", "old")
}

func TestTransaction_changesNothingWithoutItsWatchdog(t *testing.T) {
	for within, checks := range map[time.Duration]*history.HealthChecks{time.Hour: nil, 0: {}} {
		f := newFixture(t, Options{ConfirmWithin: within})
		f.Boot()

		f.ExpectError(f.run(fake{doc: history.Document{HealthChecks: checks}}), "start the watchdog")
		f.Expect("/etc/motd", "old")
	}
}

func TestTransaction_leavesANewerWatchdogAlone(t *testing.T) {
	f := booted(t, Options{ConfirmWithin: time.Hour})
	statetest.PutNewer(t, f.Root+"/var/lib/keel/watchdog/confirm/result")

	statetest.ExpectNewer(t, f.run(fake{}))
	statetest.ExpectNewer(t, f.confirmFrom(finishedAt+1))
}

func TestEnsure_healthChecksDecide(t *testing.T) {
	f := booted(t, Options{})
	f.Systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})

	checks := &history.HealthChecks{Checks: []string{"check"}, UnhealthyTimeout: time.Second, Deadline: time.Hour}
	f.ExpectError(f.run(fake{doc: history.Document{HealthChecks: checks}}), "rolled back")
	f.Expect("/etc/motd", "old")

	checks = &history.HealthChecks{Required: []string{"a.service"}, UnhealthyTimeout: time.Hour, Deadline: time.Hour}
	crash := f.script(func() {
		f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Active = "failed" })
	})

	f.ExpectError(f.run(fake{doc: history.Document{HealthChecks: checks, Sensitive: true}, do: crash}), "rolled back: a.service")
	f.expectResult(history.RolledBack)

	f.Must(errors.Join(f.run(fake{doc: history.Document{HealthChecks: checks}}), CheckIdle(f.Env(), f.Tree)))
	f.expectResult(history.Applied)
}

func TestFinishedRecord_storedFormat(t *testing.T) {
	statetest.Check(t, "appliance", "/var/lib/keel/watchdog/confirm/"+finishedFile, watchdog.Format(), finishedRecord{At: 360000})
}

func TestConfirm_keepsItsPromiseOrRefuses(t *testing.T) {
	f := booted(t, Options{ConfirmWithin: time.Hour, AllowLockout: true, OnlyUntilReverted: true})
	f.Write(access.SSHDProgram, "")
	f.Must(os.Chmod(f.Root+access.SSHDProgram, 0o755))

	f.ExpectError(f.run(fake{effects: []drift.Effect{{Package: "openssh-server", Absent: true}}}), "cannot be reverted")
	f.Must(f.run(fake{do: f.script(func() { f.Write(hosttest.Keys, "") })}))

	_, err := Abort(t.Context(), f.Env(), f.Tree, "a test")
	f.Must(err)
	f.Expect(hosttest.Keys, hosttest.Key(1))
}

// The process dies before it can review the script, so Abort has only the files of the watchdog.
func TestAbort_restoresAccessAfterAnInterruptedScript(t *testing.T) {
	for within, checks := range map[time.Duration]*history.HealthChecks{time.Hour: nil, 0: {Deadline: time.Hour, UnhealthyTimeout: time.Hour}} {
		f := booted(t, Options{ConfirmWithin: within})
		crashed := booted(t, Options{})

		f.Must(f.run(fake{doc: history.Document{HealthChecks: checks}, do: f.script(func() {
			f.Must(os.CopyFS(crashed.Root+"/var/lib/keel/watchdog", os.DirFS(f.Root+"/var/lib/keel/watchdog")))
			crashed.Write(hosttest.Keys, "")
		})}))
		f.Expect("/var/lib/keel/watchdog/confirm/checkpoint", "missing")

		_, err := Abort(t.Context(), crashed.Env(), crashed.Tree, "a test")
		f.Must(err)
		crashed.Expect(hosttest.Keys, hosttest.Key(1))
	}
}
