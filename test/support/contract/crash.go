package contract

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/cases"
)

// Crashes describes a crash test, which kills an operation at each of its steps and checks the result.
type Crashes struct {
	// Setup creates a machine in the empty directory dir on which a run changes
	// something.
	Setup func(t testing.TB, dir string)
	// Run makes one run on the machine in dir. It passes hook to the engine, or calls
	// it around actions that are not steps. It runs in its own process, so it must keep
	// all state in dir.
	Run func(ctx context.Context, dir string, hook drift.Hook) drift.Result
	// Check checks the machine after a killed run, a complete one and one more.
	Check func(t testing.TB, dir string)
	// Steps reports that Run does nothing between two steps. Then it is killed once there, not
	// twice.
	Steps bool
}

// crashTimeout is the time limit for one run.
const crashTimeout = time.Minute

// crashEnv passes the crashOrder to a child process.
const crashEnv = "KEEL_TEST_CRASH"

// crashOrder is the order for a child process.
type crashOrder struct {
	Test   string // test with the scenario
	Dir    string // directory of the machine
	Report string // file for the crashReport
	At     int    // the call of the hook that kills, from 1; 0: none
}

// Beginnings of crashReport.Calls.
const (
	beforeStep = "before "
	afterStep  = "after "
)

// crashReport is the result of a child process that survived.
type crashReport struct {
	Calls   []string // of the hook
	Changed bool
	Err     string
}

// Crash makes runs on a machine in a process that kills itself with SIGKILL in the
// hook, once for each call: before and after every step. The next run must succeed, the
// one after it must change nothing, and then Check is called. Only a process that dies
// drops its locks and runs no defers. Of a long run, cases.Includes selects the calls.
//
// The process is this test binary, which runs the calling test again. So code before
// the call of Crash runs in each process.
func Crash(t *testing.T, c Crashes) {
	t.Helper()

	if order := os.Getenv(crashEnv); order != "" {
		crashChild(t, c, order)
		return
	}

	dir := t.TempDir()
	c.Setup(t, dir)

	undisturbed := crashRun(t, t.Name(), dir, 0)
	if undisturbed.Err != "" {
		t.Fatalf("undisturbed: %s", undisturbed.Err)
	}
	if len(undisturbed.Calls) == 0 {
		t.Fatal("the run never called the hook: nothing is tested")
	}

	c.Check(t, dir)
	name := t.Name()
	for at, call := range undisturbed.Calls {
		betweenSteps := at > 0 &&
			strings.HasPrefix(call, beforeStep) &&
			strings.HasPrefix(undisturbed.Calls[at-1], afterStep)
		if (c.Steps && betweenSteps) || !cases.Includes(at) {
			continue
		}

		t.Run(fmt.Sprintf("killed %d %s", at+1, call), func(t *testing.T) {
			dir := t.TempDir()
			c.Setup(t, dir)
			crashRun(t, name, dir, at+1)

			if again := crashRun(t, name, dir, 0); again.Err != "" {
				t.Errorf("the next run: %s", again.Err)
			}

			third := crashRun(t, name, dir, 0)
			if third.Err != "" || third.Changed || len(third.Calls) > 0 {
				t.Errorf("the run after it: %+v, want that nothing is left to do", third)
			}

			c.Check(t, dir)
		})
	}
}

// crashRun makes one run in a child process, which must die if at is set.
func crashRun(t *testing.T, test, dir string, at int) crashReport {
	t.Helper()
	order := crashOrder{Test: test, Dir: dir, Report: filepath.Join(t.TempDir(), "report"), At: at}

	text, err := json.Marshal(order)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), crashTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run="+onlyTest(test), "-test.count=1")

	// By default the race detector waits a second at the end of each process.
	cmd.Env = append(os.Environ(), crashEnv+"="+string(text), "GORACE=atexit_sleep_ms=0")
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		t.Fatalf("the run hangs:\n%s", out)
	}

	if at > 0 {
		if status, ok := waitStatus(err); !ok || status.Signal() != syscall.SIGKILL {
			t.Fatalf("the run did not die at call %d of the hook (%v): is it the same each time?\n%s", at, err, out)
		}
		return crashReport{}
	}

	if err != nil {
		t.Fatalf("the run: %v\n%s", err, out)
	}

	text, err = os.ReadFile(order.Report)
	if err != nil {
		t.Fatalf("the run did not report, the test %s does not come to Crash: %v\n%s", test, err, out)
	}

	var report crashReport
	if err := json.Unmarshal(text, &report); err != nil {
		t.Fatal(err)
	}

	return report
}

// waitStatus returns the wait status of a command that a signal terminated.
func waitStatus(err error) (syscall.WaitStatus, bool) {
	exit, exited := errors.AsType[*exec.ExitError](err)
	if !exited {
		return 0, false
	}

	status, ok := exit.Sys().(syscall.WaitStatus)
	return status, ok && status.Signaled()
}

// crashChild is the run in the child process.
func crashChild(t *testing.T, c Crashes, text string) {
	t.Helper()
	var order crashOrder
	if err := json.Unmarshal([]byte(text), &order); err != nil {
		t.Fatal(err)
	}

	if order.Test != t.Name() {
		return // another Crash of the same test
	}

	var report crashReport
	hook := func(_ context.Context, _ int, s drift.Step, o *drift.Outcome) error {
		when := beforeStep
		if o != nil {
			when = afterStep
		}

		report.Calls = append(report.Calls, when+s.Text)
		if len(report.Calls) == order.At {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {} // wait for the signal
		}

		return nil
	}

	res := c.Run(t.Context(), order.Dir, hook)
	report.Changed = res.Changed
	if res.Err != nil {
		report.Err = res.Err.Error()
	}

	out, err := json.Marshal(report)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(order.Report, out, 0o600); err != nil {
		t.Fatal(err)
	}
}

// onlyTest returns the pattern for exactly one test or subtest.
func onlyTest(name string) string {
	levels := strings.Split(name, "/")
	for i, l := range levels {
		levels[i] = "^" + regexp.QuoteMeta(l) + "$"
	}

	return strings.Join(levels, "/")
}
