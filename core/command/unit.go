package command

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/core/service/systemd"
)

const (
	// systemdDirectory exists if systemd is PID 1, see sd_booted(3).
	systemdDirectory = "/run/systemd/system"
	// unitMargin is the extra time for systemd to stop a unit after its timeout.
	unitMargin = finishGrace + time.Minute
	// syncTimeout bounds the wait for journald, which may need minutes after a flood of output.
	syncTimeout = 5 * time.Second
)

// RunningError reports that a command did not run because its transient unit is still running. An earlier Keel process
// may have started the unit. The result of that run is not available, so the caller must observe its effect once the
// unit has exited.
type RunningError struct {
	Unit string // with its suffix
}

// Error names the unit.
func (e *RunningError) Error() string {
	return fmt.Sprintf("unit %s is still running: retry after it exits; see systemctl status %s", e.Unit, e.Unit)
}

func (e Exec) hasSystemd() bool {
	directory := e.booted
	if directory == "" && e.root == "" && e.process == "" {
		directory = systemdDirectory
	}
	if directory == "" {
		return false
	}

	_, err := os.Stat(directory)
	return err == nil
}

// transient runs commands as transient systemd units. Its methods call the underlying function to
// execute systemd-run, systemctl and journalctl.
type transient func(context.Context, Cmd) ([]byte, error)

// run runs c as a transient unit. The unit is outside this process's cgroup and has no pipe to this process, so c
// survives if this process dies. If a unit with that name is already running, run returns a *RunningError.
//
// The output of c goes to the machine's journal, so run usually returns no output. For an ExitError, it reads Stderr
// from the journal, and with Cmd.Verbose also the start of the output.
func (t transient) run(ctx context.Context, c Cmd) ([]byte, error) {
	unit := unitName(c.Unit)
	mark := strings.TrimSuffix(unit, ".service") + "-" + rand.Text()[:8]
	start := Cmd{Argv: unitArgv(c, unit, mark), Finish: true, Timeout: timeout(c) + unitMargin}

	_, err := t(ctx, start)
	if isNameTaken(err) {
		if err := t.checkIdle(ctx, c, unit); err != nil {
			return nil, err
		}

		_, err = t(ctx, start)
	}

	exit := new(ExitError)

	switch {
	case err == nil:
		return nil, nil
	case errors.Is(err, context.DeadlineExceeded):
		return nil, timeoutError(c)
	case !errors.As(err, &exit):
		return nil, unitError(c, unit, err)
	}

	result := unitResult(exit.Stderr)
	switch {
	case result == "timeout":
		return nil, timeoutError(c)
	case result == "" && strings.Contains(exit.Stderr, "Failed to find executable"):
		return nil, fmt.Errorf("run %s as unit %s: %s: %w",
			c, unit, lastLines(exit.Stderr, maxErrorOutput), fs.ErrNotExist)
	case result == "":
		return nil, fmt.Errorf("run %s as unit %s: the command was not started: %s",
			c, unit, lastLines(exit.Stderr, maxErrorOutput))
	}

	output := t.output(ctx, mark)
	if output == "" {
		output = exit.Stderr
	}

	var log []byte
	if c.Verbose {
		log, _ = t(context.WithoutCancel(ctx), Cmd{Argv: journalArgv(mark, "all"), Query: true, Verbose: true}) // it is optional
	}

	return log, &ExitError{Cmd: c, Code: exit.Code, Stderr: output}
}

// unitError reports a failure of systemctl or systemd-run. It does not wrap err, which
// callers would mistake for the exit status of c.
func unitError(c Cmd, unit string, err error) error {
	return fmt.Errorf("run %s as unit %s: %s", c, unit, err.Error())
}

func unitName(name string) string {
	if strings.HasSuffix(name, ".service") {
		return name
	}
	return name + ".service"
}

// unitArgv returns the systemd-run command line that runs c as the named unit. systemd enforces the
// timeout, even if Keel dies. mark is a unique syslog identifier, by which Keel later finds this
// run's output in the journal.
func unitArgv(c Cmd, unit, mark string) []string {
	argv := []string{
		"systemd-run", "--wait", "--collect", "--unit=" + unit,
		fmt.Sprintf("--property=RuntimeMaxSec=%d", seconds(timeout(c))),
		fmt.Sprintf("--property=TimeoutStopSec=%d", seconds(finishGrace)),
		// The unit's own journal fields cannot replace mark. journald looks them up by unit name,
		// so it would also attach them to late output of the unit's previous command.
		"--property=SyslogIdentifier=" + mark,
	}
	for _, e := range environment(c.Env) {
		argv = append(argv, "--setenv="+e)
	}

	argv = append(argv, "--")
	for _, word := range c.Argv {
		// systemd expands variables in every word; "$$" is a dollar sign.
		argv = append(argv, strings.ReplaceAll(word, "$", "$$"))
	}

	return argv
}

func seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

// unitResult returns the result that systemd-run has printed for a unit, or "" if it never started the unit. The exit
// code cannot tell these cases apart, because systemd-run uses the same codes for its own failures as for the
// command's. The unit's properties cannot either: a unit that is kept after its failure would leave the host degraded
// whenever Keel is killed. Newer versions of systemd align the labels on the right.
func unitResult(stderr string) string {
	for line := range strings.Lines(stderr) {
		if result, ok := strings.CutPrefix(strings.TrimSpace(line), "Finished with result:"); ok {
			return strings.TrimSpace(result)
		}
	}

	return ""
}

// isNameTaken reports whether systemd-run has started nothing, because a unit of that name exists. The wording depends
// on the version of systemd.
func isNameTaken(err error) bool {
	exit, hasExited := errors.AsType[*ExitError](err)

	return hasExited && unitResult(exit.Stderr) == "" &&
		(strings.Contains(exit.Stderr, "already exists") || strings.Contains(exit.Stderr, "was already loaded"))
}

// checkIdle returns a *RunningError if a unit with that name is running. A failed unit still occupies its name for a
// moment, so checkIdle resets it.
func (t transient) checkIdle(ctx context.Context, c Cmd, unit string) error {
	client := Systemd(RunnerFunc(t))
	state, err := client.ActiveState(ctx, unit)
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", c, ctx.Err())
	case err != nil:
		return unitError(c, unit, err)
	}

	switch state {
	case "inactive":
		return nil
	case "failed":
		if err := client.ResetFailed(ctx, unit); err != nil {
			return unitError(c, unit, err)
		}
		return nil
	}

	return fmt.Errorf("run %s: %w", c, &RunningError{Unit: unit})
}

// output returns the last lines that the command with this syslog identifier wrote to the journal, to explain its
// failure. It returns "" if the journal cannot be read.
func (t transient) output(ctx context.Context, mark string) string {
	// Flush the last lines to the journal. Old versions of journalctl lack --sync.
	_, _ = t(context.WithoutCancel(ctx), Cmd{Argv: []string{"journalctl", "--sync"}, Query: true, Timeout: syncTimeout})

	out, err := t(context.WithoutCancel(ctx), Cmd{Argv: journalArgv(mark, "20"), Query: true})
	if err != nil {
		return ""
	}

	return string(out[max(0, len(out)-maxStderr):])
}

func journalArgv(mark, lines string) []string {
	return []string{"journalctl", "-q", "--no-pager", "-o", "cat", "-n", lines, "_TRANSPORT=stdout", "SYSLOG_IDENTIFIER=" + mark}
}

// Systemd returns a systemd client that runs its commands with r.
func Systemd(r Runner) systemd.Client {
	return systemd.Client{
		Monotonic: func() time.Duration {
			var now unix.Timespec
			_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // cannot fail for this clock
			return time.Duration(now.Nano())
		},
		Query: func(ctx context.Context, argv []string) ([]byte, error) {
			return r.Run(ctx, Cmd{Argv: argv, Query: true})
		},
		Change: func(ctx context.Context, argv []string, timeout time.Duration) error {
			_, err := r.Run(ctx, Cmd{Argv: argv, Timeout: timeout})
			return err
		},
	}
}
