package restart_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/recorded"
)

// memory is a Journal that logs its calls.
type memory struct {
	rec   restart.Record
	open  bool
	saved []string
	err   error // of Save and Clear
}

func (m *memory) Load(context.Context) (restart.Record, bool, error) { return m.rec, m.open, nil }

func (m *memory) Save(_ context.Context, r restart.Record) error {
	if m.err != nil {
		return m.err
	}
	m.rec = r
	m.saved = append(m.saved, fmt.Sprintf("%s %v reload=%t", r.Phase, r.Units, r.Reload))
	return nil
}

func (m *memory) Clear(context.Context) error {
	if m.err != nil {
		return m.err
	}
	m.open = false
	return nil
}

// Output of systemctl in systemd 252.
const (
	outsideIsNotSystemd = "System has not been booted with systemd as init system (PID 1). Can't operate.\nFailed to connect to bus: Host is down\n"
	outsidePidNamespace = "Failed to get properties: Transport endpoint is not connected\n"
	jobFailed           = "Job for a.service failed because the control process exited with error code.\nSee \"systemctl status a.service\" and \"journalctl -xeu a.service\" for details.\n"
	isMasked            = "Failed to restart a.service: Unit a.service is masked.\n"
	noSuchUnit          = "Failed to restart a.service: Unit a.service not found.\n"
	refusesStop         = "Failed to restart a.service: Operation refused, unit a.service may be requested by dependency only (it is configured to refuse manual start/stop).\n"
	limitHit            = "Job for a.service failed.\nSee \"systemctl status a.service\" and \"journalctl -xeu a.service\" for details.\n"
)

// unit returns the output of systemctl show.
func unit(kind, active, result, id string) string {
	condition, verified := "yes", "992398498"
	if id == "" {
		condition, verified = "no", "0" // as for a unit that was never started or is unloaded
	}
	text := "Result=" + result + "\nActiveState=" + active +
		"\nConditionResult=" + condition + "\nConditionTimestampMonotonic=" + verified + "\nInvocationID=" + id + "\n"
	if kind != "" {
		text = "Type=" + kind + "\n" + text
	}
	return text
}

func running(id string) string { return unit("simple", "active", "success", id) }

// notLoaded is the output for a unit that is missing, masked or broken.
var notLoaded = unit("", "inactive", "success", "")

// maskedRuns is the output for a unit that was masked while it ran.
var maskedRuns = "LoadState=masked\nType=\n" + unit("", "active", "success", "old")

// stopped is the output for an existing unit that does not run.
var stopped = "LoadState=loaded\n" + unit("simple", "inactive", "success", "old")

const skipped = "Type=simple\nResult=success\nActiveState=inactive\nConditionResult=no\nConditionTimestampMonotonic=992441586\nInvocationID=old\n"

func show(name, response string) recorded.Exchange {
	return recorded.Exchange{Cmd: command.Cmd{Argv: []string{"systemctl", "show", "-p",
		systemd.StateProperties, "--", name}}, Stdout: response}
}

func fails(x recorded.Exchange, err error) recorded.Exchange {
	x.Err = err
	return x
}

func do(argv ...string) recorded.Exchange {
	return recorded.Exchange{Cmd: command.Cmd{Argv: append([]string{"systemctl"}, argv...)}}
}

// socket is the output of systemctl show for a.socket.
func socket(response string) recorded.Exchange {
	return recorded.Exchange{Cmd: command.Cmd{Argv: []string{"systemctl", "show", "-p", "ActiveState,Accept,Triggers", "--", "a.socket"}}, Stdout: "ActiveState=active\n" + response}
}

func activates(service string) recorded.Exchange {
	return socket("Accept=no\nTriggers=" + service + "\n")
}

// together stops a socket and its service, and starts both.
func together(socket, service string) recorded.Exchange {
	return recorded.Exchange{Cmd: command.Cmd{Argv: []string{"sh", "-c",
		`systemctl stop -- "$2" || exit; systemctl stop -- "$1" "$2"; systemctl start -- "$1" "$2"`, "sh", socket, service}}}
}

func restarts(name string) recorded.Exchange { return do("restart", "--", name) }

// unlimited fails the test if a unit is restarted without resetting its start count.
type unlimited struct {
	testing.TB
	command.Runner
	unit string
}

func (u *unlimited) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	unit := c.Argv[len(c.Argv)-1]
	if c.Argv[0] == "journalctl" {
		return nil, fs.ErrNotExist
	}
	switch c.Argv[1] {
	case "reset-failed":
		u.unit = unit
		return nil, exit(1, "Failed to reset failed state of unit "+unit+": Unit "+unit+" not loaded.\n")
	case "restart":
		if u.unit != unit {
			u.Errorf("%s may be at its start limit when it is restarted", unit)
		}
		u.unit = ""
	}
	return u.Runner.Run(ctx, c)
}

// verify completes the restarts of a journal.
func verify(ctx context.Context, t testing.TB, run command.Runner, j restart.Journal) (notes []string, err error) {
	p := restart.Pending{Name: "one", Journal: j, Run: &unlimited{TB: t, Runner: run}, Note: func(sentence string) { notes = append(notes, sentence) }}
	return notes, p.Verify(ctx)
}

func exit(code int, stderr string) error { return &command.ExitError{Code: code, Stderr: stderr} }

func record(phase string, units ...string) restart.Record {
	rec := restart.Record{Phase: phase, Units: map[string]string{}}
	for _, u := range units {
		name, id, _ := strings.Cut(u, "=")
		rec.Units[name] = id
	}
	return rec
}

func TestVerify_withoutRecord(t *testing.T) {
	if _, err := verify(t.Context(), t, &recorded.Runner{}, &memory{}); err != nil {
		t.Error(err)
	}
}

// A killed process may have ordered the restart. Another order could restart the unit
// again after its start.
func TestVerify_waitsForARestartThatRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		machine := &recorded.Runner{Script: []recorded.Exchange{
			show("a.service", running("old")+"Job=371\n"), show("a.service", unit("simple", "deactivating", "success", "old")+"Job=371\n"), show("a.service", running("new")),
		}}
		j := &memory{rec: record(restart.Restarting, "a.service=old"), open: true}
		if _, err := verify(t.Context(), t, machine, j); err != nil || j.open {
			t.Errorf("got %v, still pending: %t", err, j.open)
		}
		if err := machine.Left(); err != nil {
			t.Error(err)
		}
	})
}

func TestVerify_givesUpAfter90Seconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		machine := funcRunner(func(command.Cmd) (string, error) { return unit("notify", "activating", "success", "new"), nil })
		j := &memory{rec: record(restart.Restarting, "a.service=old", "b.service=old"), open: true}
		started := time.Now()
		_, err := verify(t.Context(), t, machine, j)
		if took := time.Since(started); took != 90*time.Second {
			t.Errorf("took %s, want 90 s for all units", took)
		}
		for _, text := range []string{"a.service is activating and did not become active", "b.service is activating"} {
			if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want %q", err, text)
			}
		}
	})
}

func TestVerify_cancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		machine := funcRunner(func(command.Cmd) (string, error) { return unit("notify", "activating", "success", "new"), nil })
		j := &memory{rec: record(restart.Restarting, "a.service=old", "b.service=old"), open: true}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		started := time.Now()
		_, err := verify(ctx, t, machine, j)
		if took := time.Since(started); took != 10*time.Second || err == nil || strings.Contains(err.Error(), "b.service") || !j.open {
			t.Errorf("got %v after %s, want it to end at once with the first unit", err, took)
		}
	})
}

func TestVerify_pollsThroughoutAPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		polls := 0
		machine := funcRunner(func(command.Cmd) (string, error) {
			if polls++; polls < 3 {
				return unit("notify", "activating", "success", "new"), nil
			}
			return running("new"), nil
		})
		j := &memory{rec: record(restart.Restarting, "a.service=old"), open: true}
		if err := (restart.Pending{Journal: j, Run: command.NewCache(machine)}).Verify(t.Context()); err != nil || polls != 3 {
			t.Errorf("got %v after %d polls, want it to see the unit become active", err, polls)
		}
	})
}

func TestVerify_journalThatCannotBeWritten(t *testing.T) {
	disk := errors.New("no space left on device")
	for name, rec := range map[string]restart.Record{
		"as restarting": record(restart.Ensuring, "a.service"),
		"as proven":     record(restart.Restarting, "a.service=old"),
	} {
		t.Run(name, func(t *testing.T) {
			machine := &recorded.Runner{Script: []recorded.Exchange{show("a.service", running("new"))}}
			j := &memory{rec: rec, open: true, err: disk}
			if _, err := verify(t.Context(), t, machine, j); !errors.Is(err, disk) || !j.open {
				t.Errorf("got %v, want the journal's error and nothing restarted", err)
			}
			if err := machine.Left(); err != nil {
				t.Error(err)
			}
		})
	}
}

// funcRunner is a Runner whose output is computed.
type funcRunner func(c command.Cmd) (string, error)

func (f funcRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	out, err := f(c)
	return []byte(out), err
}

func TestValidUnit(t *testing.T) {
	tests := []struct {
		name    string
		wantErr string
	}{
		{"a.service", ""},
		{"A_b-1:2.socket", ""},
		{"getty@tty1.service", ""},
		{`dev-disk-by\x2dlabel-x.device`, ""},
		{`\x2da.mount`, ""},
		{"nginx", ""},
		{strings.Repeat("a", 255), ""},
		{"", "unit name is empty"},
		{strings.Repeat("a", 256), "has 256 bytes, want at most 255"},
		{"-a.service", `unit name "-a.service": must not begin with -`},
		{"--root=/", "must not begin with -"},
		{"a b", "want letters, digits and"},
		{"a/b.service", "want letters, digits and"},
		{"a*.service", "want letters, digits and"},
		{"a[1].service", "want letters, digits and"},
		{"a?", "want letters, digits and"},
		{"a\n", "want letters, digits and"},
		{"a\x00", "want letters, digits and"},
		{"ä.service", "want letters, digits and"},
		{"{{ .unit }}", "want letters, digits and"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := systemd.ValidUnit(tt.name)
			if (err != nil) != (tt.wantErr != "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("got %v, want %q", err, tt.wantErr)
			}
		})
	}
}
