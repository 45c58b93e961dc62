package watchdog

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

const heartbeatFile = "/run/keel/rollback-heartbeat"

// A fixture is a transaction on a host with a fake systemd. Other programs are logged, and "false" fails.
type fixture struct {
	t       *testing.T
	tx      *Watchdog
	root    string
	systemd contract.Systemd
	ran     []string
	// onReboot stands for the shutdown.
	onReboot func()
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, root: t.TempDir(), systemd: contract.Systemd{Dir: t.TempDir()}}
	f.tx = open(t, f.root)
	f.tx.run = f

	f.write("/etc/a", "old")
	f.write("/etc/b", "old")

	return f
}

func (f *fixture) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	switch {
	case slices.Contains(c.Argv, "reboot.target"):
		f.onReboot()
	case c.Argv[0] == "systemctl":
		return f.systemd.Run(ctx, c)
	case c.Argv[0] == "false":
		return nil, &command.ExitError{Cmd: c, Code: 1, Stderr: "swordfish"}
	default:
		f.ran = append(f.ran, c.Argv[0])
	}

	return nil, nil
}

// begin is like Begin, but does not copy the binary.
func (f *fixture) begin(u Update) {
	f.t.Helper()

	u.Deadline = cmp.Or(u.Deadline, time.Hour)
	u.UnhealthyTimeout = cmp.Or(u.UnhealthyTimeout, time.Hour)
	f.write(f.tx.service().unitPath(), fmt.Sprintf(unitTemplate, "keel", f.tx.name))

	must.NoError(f.t, f.tx.Log().Create())
	must.NoError(f.t, f.tx.noteRunningState(f.t.Context(), &u))
	must.NoError(f.t, f.tx.startTimer(f.t.Context(), false))
	must.NoError(f.t, f.tx.Save(f.t.Context(), string(Pending), u))
}

// write changes a file behind the back of the transaction.
func (f *fixture) write(name, content string) { contract.Files(name, content)(f.t, f.root) }

// change changes a file in the transaction.
func (f *fixture) change(name, content string) {
	f.t.Helper()

	log := f.tx.Log()
	must.NoError(f.t, f.tx.tree.Preserve(f.t.Context(), log, host.Follow, name))
	f.write(name, content)
	must.NoError(f.t, log.Seal(f.t.Context()))
}

func (f *fixture) record(r host.UndoRecord) {
	must.NoError(f.t, f.tx.Log().Record(f.t.Context(), host.Change{UndoRecord: r}))
}

func (f *fixture) boot() { must.NoError(f.t, os.Remove(f.root+heartbeatFile)) }

// rollBack returns the problems.
func (f *fixture) rollBack() string {
	f.t.Helper()

	must.NoError(f.t, f.tx.Abort(f.t.Context(), "a test"))
	must.NoError(f.t, f.tx.Revert(f.t.Context()))
	f.expectPhase(Reverted)

	return strings.Join(f.tx.Result().Problems, "\n")
}

// expectFile takes "" for a missing file.
func (f *fixture) expectFile(name, want string) {
	f.t.Helper()

	if got, _ := os.ReadFile(f.root + name); string(got) != want {
		f.t.Errorf("%s has %q, want %q", name, got, want)
	}
}

func (f *fixture) expectPhase(want Phase) {
	f.t.Helper()

	if got, err := f.tx.Check(f.t.Context()); got != want || err != nil {
		f.t.Fatalf("got phase %q, %v, want %q", got, err, want)
	}
}
