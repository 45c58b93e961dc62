package converge

import (
	"context"
	"fmt"
	"os"
	"path"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/test/appliancetest"
	"github.com/tlspu/keel/test/contract"
)

// change replaces a file as an apply does.
func change(t *testing.T, j *Journal, name, content string) error {
	return j.record(t.Context(), false, func(_ *host.Tree, log *host.UndoLog) error {
		must(t, log.Save(t.Context(), path.Join("/", name)))

		return os.WriteFile(path.Join(j.Env.Root, name), []byte(content), 0o644)
	})
}

// unconfirmed returns an apply that has given ops its key, under the watchdog.
func unconfirmed(t *testing.T) *Journal {
	t.Helper()

	units := contract.Systemd{Dir: t.TempDir()}
	units.Add(t, rollback.SpecUnit, contract.SystemdUnit{})

	j := &Journal{Env: adminHost(t, files{keysFile: "", "etc/systemd/system": "directory"}), ConfirmWithin: time.Hour}
	j.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "systemctl" {
			return units.Run(ctx, c)
		}

		return nil, nil
	})

	must(t, change(t, j, keysFile, adminKey))
	t.Cleanup(j.stopHeartbeat)

	return j
}

// finishedAt is when finish ends an apply, in clock ticks.
const finishedAt = 100

func finish(t *testing.T, j *Journal) error {
	clock := appliancetest.Outputs{"/proc/self/stat": appliancetest.ProcStat(9, "cat", 1, finishedAt)}

	_, err := j.Finish(t.Context(), appliancetest.HostAt(t, j.Env.Root, clock))
	return err
}

// confirmFrom confirms through an SSH connection that was opened at some time, or whose server is
// unreadable if that is 0.
func confirmFrom(t *testing.T, env plugin.Env, opened int) error {
	self := os.Getpid()
	server := self + 1

	stat := ""
	if opened > 0 {
		stat = appliancetest.ProcStat(server, "sshd", 0, opened)
	}

	contract.Files(
		fmt.Sprintf("proc/%d/stat", self), appliancetest.ProcStat(self, "keel", server, 2*finishedAt),
		fmt.Sprintf("proc/%d/stat", server), stat,
	)(t, env.Root)

	confirmed, err := Confirm(t.Context(), env)
	if confirmed != (err == nil) {
		t.Errorf("got %t, %v", confirmed, err)
	}

	return err
}

func TestConfirm_needsALoginFromAfterTheChange(t *testing.T) {
	j := unconfirmed(t)
	expectError(t, "before the end of the apply", confirmFrom(t, j.Env, finishedAt+1), "was interrupted")

	must(t, finish(t, j))
	expectError(t, "an old login", confirmFrom(t, j.Env, finishedAt-1), "opened before the change")
	expectError(t, "an unknown login", confirmFrom(t, j.Env, 0), "cannot read the processes")
	expectError(t, "another apply", change(t, &Journal{Env: j.Env}, "etc/hosts", ""), "not confirmed yet")

	expectError(t, "a new login", confirmFrom(t, j.Env, finishedAt+1), "")
	must(t, CheckIdle(j.Env))
}

func TestConfirm_tooLate(t *testing.T) {
	j := unconfirmed(t)

	tx, err := rollback.OpenSpec(contract.Open(t, j.Env.Root), j.Env.Run)
	must(t, err)
	must(t, tx.Abort(t.Context(), "a test"))

	expectError(t, "the end of the apply", finish(t, j), "the watchdog is reverting")
	expectError(t, "another apply", CheckIdle(j.Env), "is being reverted")
	expectError(t, "during the rollback", confirmFrom(t, j.Env, finishedAt+1), "too late")

	must(t, tx.Revert(t.Context()))
	expectError(t, "after it", confirmFrom(t, j.Env, finishedAt+1), "too late")
}

func TestJournal_changesNothingWithoutItsWatchdog(t *testing.T) {
	j := &Journal{Env: adminHost(t, nil), ConfirmWithin: time.Hour}
	j.Env.Run = appliancetest.Outputs{}
	before := contract.Snapshot(t, j.Env.Root+"/etc")

	for range 2 {
		expectError(t, "a change", change(t, j, "etc/hosts", ""), "start the watchdog")
	}

	before.Unchanged(t, j.Env.Root+"/etc", "an apply without a watchdog")
}

func TestUndo_refusesALockoutUnlessAllowed(t *testing.T) {
	tests := []struct {
		file   string
		before string
		after  string
		want   string
	}{
		{keysFile, "", adminKey, "no administrator"},
		{"etc/group", "sudo:x:27:\n", "sudo:x:27:ops\n", "no administrator"},
		{firewall.File, "tcp dport 2222 accept\n", "tcp dport 22 accept\n", "close SSH port 22"},
		{firewall.File, "tcp dport 2222 accept\n", "tcp dport 80 accept\n", ""}, // it is closed already
		{keysFile, adminKey, "", ""},
	}
	for _, tt := range tests {
		env := adminHost(t, files{tt.file: tt.before})
		must(t, change(t, &Journal{Env: env}, tt.file, tt.after))

		_, err := Undo(t.Context(), env, UndoOptions{Force: true})
		expectError(t, tt.file, err, tt.want)

		result, err := Undo(t.Context(), env, UndoOptions{AllowLockout: true})
		if wasRefused := tt.want != ""; err != nil || (len(result.Restored) > 0) != wasRefused {
			t.Errorf("%s, allowed: got %+v, %v", tt.file, result, err)
		}
	}
}

func TestUndo_restoresOnlyWhatIsSafe(t *testing.T) {
	env := adminHost(t, nil)
	must(t, change(t, &Journal{Env: env}, "etc/hosts", "of an earlier apply"))

	j := &Journal{Env: env}
	must(t, change(t, j, "etc/passwd", "ops:x:1000:1000::/home/ops:/bin/bash\n"))
	must(t, change(t, j, "etc/shadow", "ops:*:2:0:99999:7:::\n"))
	must(t, j.add(t.Context(), host.UndoRecord{Command: []string{"systemctl", "stop", "ssh"}}))
	must(t, j.add(t.Context(), host.UndoRecord{Command: []string{"systemctl", "enable", "ssh"}}))

	contract.Files("etc/shadow", "ops:$y$later:3:0:99999:7:::\n")(t, env.Root)

	want := rollback.UndoReport{
		Changed:  []string{"/etc/shadow"},
		Held:     []string{"/etc/passwd"},
		Commands: []string{"systemctl enable ssh"},
		Problems: []string{"systemctl stop ssh was not run, because the root is not the live system"},
	}

	got, err := Undo(t.Context(), env, UndoOptions{})
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
