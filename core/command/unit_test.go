package command

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// Output of systemd-run in systemd 252.
const (
	ranWell = "Running as unit: keel-apt.service\nFinished with result: success\n" +
		"Main processes terminated with: code=exited/status=0\nService runtime: 1ms\n"
	ranBadly = "Running as unit: keel-apt.service\nFinished with result: exit-code\n" +
		"Main processes terminated with: code=exited/status=100\nService runtime: 14ms\n"
	ranOut = "Running as unit: keel-apt.service\nFinished with result: timeout\n" +
		"Main processes terminated with: code=killed/status=TERM\nService runtime: 1.829s\n"
	wasKilled = "Running as unit: keel-apt.service\nFinished with result: signal\n" +
		"Main processes terminated with: code=killed/status=KILL\nService runtime: 2ms\n"
	notFound = "Failed to find executable apt-get: No such file or directory\n"
	loaded   = "Failed to start transient service unit: Unit keel-apt.service was already loaded or has a fragment file.\n"
	exists   = "Failed to start transient service unit: Unit keel-apt.service already exists.\n" // in older versions
)

// fakeSystemd is a machine whose systemd-run, systemctl and journalctl print files from its
// directory and record their arguments.
func fakeSystemd(t *testing.T, entries map[string]string) (run transient, ran func() []string) {
	t.Helper()
	dir := t.TempDir()
	script := `#!/bin/sh
cd "$(dirname "$0")" || exit 99
printf '%s\n' "$*" >>log
cat "$1.err" >&2 2>/dev/null
cat "$1.out" 2>/dev/null
exit "$(cat "$1.code" 2>/dev/null || echo 0)"
`
	entries["machine"] = script
	for name, text := range entries {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	run = func(ctx context.Context, c Cmd) ([]byte, error) {
		queried := c
		c.Argv = append([]string{filepath.Join(dir, "machine")}, c.Argv...)
		out, err := Exec{}.run(ctx, c)
		if exit := new(ExitError); errors.As(err, &exit) {
			exit.Cmd = queried
		}
		return out, err
	}
	return run, func() []string {
		log, err := os.ReadFile(filepath.Join(dir, "log"))
		if err != nil {
			t.Fatal(err)
		}
		return strings.Split(strings.TrimSpace(string(log)), "\n")
	}
}

func TestExec_unit(t *testing.T) {
	const inactive = "ActiveState=inactive\n"
	tests := []struct {
		name     string
		entries  map[string]string
		is       error
		wantCode int // of an ExitError
		stderr   string
		wantErr  string
	}{
		{"success", map[string]string{"systemctl.out": inactive, "systemd-run.err": ranWell}, nil, 0, "", ""},
		{"failure, reported by the journal", map[string]string{"systemctl.out": inactive, "systemd-run.err": ranBadly, "systemd-run.code": "100", "journalctl.out": "E: no\n"}, nil, 100, "E: no\n", "run apt-get install a$b: exit status 100: E: no"},
		{"failure without a journal", map[string]string{"systemctl.out": inactive, "systemd-run.err": ranBadly, "systemd-run.code": "100", "journalctl.code": "1"}, nil, 100, ranBadly, "status=100"},
		{"killed", map[string]string{"systemctl.out": inactive, "systemd-run.err": wasKilled, "systemd-run.code": "255"}, nil, 255, wasKilled, "status=KILL"},
		{"overdue", map[string]string{"systemctl.out": inactive, "systemd-run.err": ranOut, "systemd-run.code": "1"}, context.DeadlineExceeded, 0, "", "run apt-get install a$b: timed out after 30m0s"},
		{"no such command", map[string]string{"systemctl.out": inactive, "systemd-run.err": notFound, "systemd-run.code": "1"}, fs.ErrNotExist, 0, "", "Failed to find executable apt-get"},
		{"not started", map[string]string{"systemctl.out": inactive, "systemd-run.err": loaded, "systemd-run.code": "1"}, nil, 0, "", "the command was not started: Failed to start transient service unit"},
		{"one that runs", map[string]string{"systemctl.out": "ActiveState=active\n", "systemd-run.err": loaded, "systemd-run.code": "1"}, nil, 0, "", "run apt-get install a$b: unit keel-apt.service is still running: retry after it exits"},
		{"one that ends", map[string]string{"systemctl.out": "ActiveState=deactivating\n", "systemd-run.err": exists, "systemd-run.code": "1"}, nil, 0, "", "unit keel-apt.service is still running"},
		{"not known whether one runs", map[string]string{"systemctl.code": "1", "systemd-run.err": loaded, "systemd-run.code": "1"}, nil, 0, "", "as unit keel-apt.service: run systemctl show -p ActiveState -- keel-apt.service: exit status 1"},
		{"an empty response", map[string]string{"systemd-run.err": loaded, "systemd-run.code": "1"}, nil, 0, "", "systemctl output lacks ActiveState"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			run, _ := fakeSystemd(t, tt.entries)
			out, err := run.run(t.Context(), Cmd{Argv: []string{"apt-get", "install", "a$b"}, Finish: true, Unit: "keel-apt"})
			if out != nil {
				t.Errorf("got output %q, want none", out)
			}
			if tt.wantErr == "" {
				if err != nil {
					t.Error(err)
				}
				return
			}
			wantError(t, err, tt.wantErr)
			if tt.is != nil && !errors.Is(err, tt.is) {
				t.Errorf("got %v, want %v", err, tt.is)
			}
			exit := new(ExitError)
			if ran := errors.As(err, &exit); ran != (tt.wantCode != 0) || ran && (exit.Code != tt.wantCode || exit.Stderr != tt.stderr) {
				t.Errorf("got %#v, want code %d and standard error %q", err, tt.wantCode, tt.stderr)
			}
		})
	}
}

func TestExec_unitCommandLine(t *testing.T) {
	t.Parallel()
	run, ran := fakeSystemd(t, map[string]string{"systemctl.out": "ActiveState=inactive\n", "systemd-run.err": ranWell})
	c := Cmd{Argv: []string{"apt-get", "install", "a$b"}, Env: []string{"DEBIAN_FRONTEND=noninteractive"}, Finish: true, Unit: "keel-apt.service", Timeout: 1500 * time.Millisecond}
	if _, err := run.run(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	want := []string{
		"systemd-run --wait --collect --unit=keel-apt.service --property=RuntimeMaxSec=2 --property=TimeoutStopSec=30 --property=SyslogIdentifier=MARK " +
			"--setenv=PATH=" + systemPath + " --setenv=HOME=/ --setenv=LANG=C --setenv=LC_ALL=C --setenv=DEBIAN_FRONTEND=noninteractive " +
			"-- apt-get install a$$b",
	}
	got := ran()
	mark := regexp.MustCompile(`keel-apt-\w+`)
	for i := range got {
		got[i] = mark.ReplaceAllString(got[i], "MARK")
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("commands (-want +got):\n%s", diff)
	}
}

func TestExec_unitThatRunsIsFound(t *testing.T) {
	t.Parallel()
	run, ran := fakeSystemd(t, map[string]string{"systemctl.out": "ActiveState=active\n", "systemd-run.err": loaded, "systemd-run.code": "1"})
	_, err := run.run(t.Context(), Cmd{Argv: []string{"apt-get"}, Finish: true, Unit: "keel-apt"})
	if running := (*RunningError)(nil); !errors.As(err, &running) || running.Unit != "keel-apt.service" {
		t.Errorf("got %v, want a *RunningError", err)
	}
	if queried := ran(); len(queried) != 2 {
		t.Errorf("it ran %q, want one attempt and one question", queried)
	}
}

func TestExec_unitIsRepeatedOnlyIfItHasNotStarted(t *testing.T) {
	const reset = "systemd-run show reset-failed systemd-run"

	for stderr, want := range map[string]string{
		loaded:                        reset,
		exists:                        reset,
		ranBadly + "already exists\n": "systemd-run",
		"Connection reset by peer\n":  "systemd-run",
	} {
		var ran []string

		run := transient(func(_ context.Context, c Cmd) ([]byte, error) {
			switch c.Argv[0] {
			case "systemctl":
				ran = append(ran, c.Argv[1])
			case "systemd-run":
				ran = append(ran, c.Argv[0])
			}

			if len(ran) == 1 {
				return nil, &ExitError{Code: 1, Stderr: stderr}
			}

			return []byte("ActiveState=failed\n"), nil
		})

		_, err := run.run(t.Context(), Cmd{Argv: []string{"apt-get"}, Finish: true, Unit: "keel-apt"})
		if got := strings.Join(ran, " "); got != want || (err == nil) != (want == reset) {
			t.Errorf("%q: ran %s, and got %v", stderr, got, err)
		}
	}
}

func TestExec_unitWithoutSystemd(t *testing.T) {
	e := Exec{booted: filepath.Join(t.TempDir(), "none")}
	out, err := e.Run(t.Context(), Cmd{Argv: []string{"echo", "$x"}, Finish: true, Unit: "keel-apt"})
	if string(out) != "$x\n" || err != nil {
		t.Errorf("got %q, %v, want it run as a child", out, err)
	}
}

// Newer versions of systemd-run print the result as a vertical table, whose labels are aligned on the right.
func TestUnitResult_versionsOfSystemd(t *testing.T) {
	for version, stderr := range map[string]string{
		"249 to 254": ranBadly,
		"255": "Running as unit: keel-apt.service; invocation ID: 0f\nFinished with result: exit-code\n" +
			"Main processes terminated with: code=exited/status=100\nService runtime: 14ms\n",
		"256": "Running as unit: keel-apt.service; invocation ID: 0f\nFinished with result: exit-code\n" +
			"Main processes terminated with: code=exited, status=100/n/a\nService runtime: 14ms\nMemory peak: 1M (swap: 0B)\n",
		"259": "Running as unit: keel-apt.service; invocation ID: 0f\n          Finished with result: exit-code\n" +
			"Main processes terminated with: code=exited, status=100/n/a\n               Service runtime: 14ms\n",
	} {
		run, _ := fakeSystemd(t, map[string]string{
			"systemctl.out": "ActiveState=inactive\n", "systemd-run.err": stderr, "systemd-run.code": "100", "journalctl.out": "E: no\n",
		})

		out, err := run.run(t.Context(), Cmd{Argv: []string{"apt-get"}, Finish: true, Unit: "keel-apt", Verbose: true})
		if exit, ok := errors.AsType[*ExitError](err); !ok || exit.Code != 100 || exit.Stderr != "E: no\n" || string(out) != "E: no\n" {
			t.Errorf("systemd %s: got %q, %v", version, out, err)
		}
	}
}
