package rcd

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/systemd"
)

// The answers are those of FreeBSD 15.1, except that of pg_ctl.
func TestState(t *testing.T) {
	const supervised = "web is running as pid 7.\n"

	active := func(id string) systemd.State {
		return systemd.State{LoadState: "loaded", ActiveState: "active", InvocationID: id}
	}

	tests := []struct {
		name      string
		out       string
		failure   *command.ExitError
		processes string
		want      systemd.State
		wantErr   bool
	}{
		{name: "running", out: "sshd is running as pid 765.\n", processes: "765 1 9 sshd\n9 765 1 sshd-session\n", want: active("765")},
		{name: "PostgreSQL", out: "pg_ctl: server is running (PID: 88)\n", want: active("88")},
		{name: "supervised", out: supervised, processes: "7 1 9 daemon\n8 7 9 web\n", want: active("7,8")},
		{
			name: "about to be supervised", out: supervised, processes: "7 1 0 daemon\n",
			want: systemd.State{LoadState: "loaded", ActiveState: "activating", InvocationID: "7"},
		},
		{
			name: "crashed under its supervisor", out: supervised, processes: "7 1 9 daemon\n8 7 1 <defunct>\n",
			want: systemd.State{
				LoadState: "loaded", ActiveState: "activating", InvocationID: "7",
				SubState: "auto-restart", Result: "it exits, and daemon starts it again",
			},
		},
		{
			name: "stopped", out: "web is not running.\n", failure: &command.ExitError{Code: 1},
			want: systemd.State{LoadState: "loaded", ActiveState: "inactive", Result: "it is not running"},
		},
		{
			name: "without a process", out: "Status: Enabled for 0 days 00:00:09\n",
			want: systemd.State{LoadState: "loaded", ActiveState: "active", SubState: NoProcess},
		},
		{
			name: "missing", out: "web does not exist in /etc/rc.d or the local startup\n", failure: &command.ExitError{Code: 1},
			want: systemd.State{LoadState: "not-found", ActiveState: "inactive"},
		},
		{name: "a broken script", failure: &command.ExitError{Code: 2, Stderr: "Syntax error"}, wantErr: true},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			host := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
				switch {
				case c.Argv[0] == "ps":
					return []byte(tt.processes), nil
				case tt.failure != nil:
					return []byte(tt.out), tt.failure
				default:
					return []byte(tt.out), nil
				}
			})

			got, err := Client{Run: host}.State(t.Context(), "web.service")
			if diff := cmp.Diff(tt.want, got); diff != "" || (err != nil) != tt.wantErr {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		})
	}
}

func TestState_sysctlIsNeverStopped(t *testing.T) {
	host := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		return []byte("sysctl is not running.\n"), &command.ExitError{Cmd: c, Code: 1}
	})

	if got, err := (Client{Run: host}).State(t.Context(), "sysctl"); err != nil || got.Down() {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestDo_keepsTheRulesOfPFIfTheNewOnesAreInvalid(t *testing.T) {
	for _, verb := range []string{"start", "restart"} {
		host := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			if c.Argv[2] == "onecheck" {
				return nil, &command.ExitError{Cmd: c, Code: 1, Stderr: "/etc/pf.conf:1: syntax error"}
			}

			t.Errorf("ran %s", c)

			return nil, nil
		})

		if err := (Client{Run: host}).Do(t.Context(), verb, "pf.service"); err == nil {
			t.Errorf("%s succeeded", verb)
		}
	}
}
