package logfile

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/parts"
)

func TestMonitor(t *testing.T) {
	parts.DefaultSignals()

	// detach runs a script once the command has been reaped.
	const prelude = `export MONITOR=$PPID
		detach() { sh -c "while kill -0 $$ 2>/dev/null; do :; done; $1" & printf $! >pid; }
	`

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		script string
		status int
		output string
	}{
		{`detach 'cat; seq 100000 >&2; exit 7'`, 7, " 100000\n"},
		{`detach 'exit 3'; other=$!; detach "while kill -0 $other; do :; done 2>&-; exit 4"`, 4, ""},
		{`detach 'kill $$'`, 143, ""},
		{`detach 'for s in HUP INT QUIT TERM; do kill -$s $MONITOR; done; cat /proc/$MONITOR/comm'`, 0, MonitorArgument},
		{`detach 'stat -Lc %a /dev/stdout'`, 0, " 666\n"},
		{`detach true; echo no such user; exit 1`, 1, "no such user"},
		{`printf $$ >pid`, 0, ""},
		{`: >pid`, exitUnknown, "keel: pid"},
		{`true`, exitUnknown, "keel: open pid"},
	} {
		cmd := exec.CommandContext(t.Context(), self, MonitorArgument, "log", "pid", "sh", "-c", prelude+tt.script)
		cmd.Dir = t.TempDir()

		err := cmd.Run()
		log, _ := os.ReadFile(cmd.Dir + "/log")

		if cmd.ProcessState.ExitCode() != tt.status || !strings.Contains(string(log), tt.output) {
			t.Errorf("%s: got %v, and %.200s", tt.script, err, log)
		}
	}
}

func TestMonitor_outputSurvivesItsDeath(t *testing.T) {
	const script = `kill -KILL $PPID; while kill -0 $PPID 2>/dev/null; do :; done; seq 100000`

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	path := t.TempDir() + "/log"

	if exec.CommandContext(t.Context(), self, MonitorArgument, path, "pid", "sh", "-c", script).Run() == nil {
		t.Fatal("the monitor was not killed")
	}

	err = wait.Poll{Interval: 10 * time.Millisecond, Timeout: 30 * time.Second}.Until(t.Context(), func() (bool, error) {
		log, _ := os.ReadFile(path)
		return strings.HasSuffix(string(log), " 100000\n"), nil
	})
	if err != nil {
		t.Errorf("the log lacks the last line: %v", err)
	}
}
