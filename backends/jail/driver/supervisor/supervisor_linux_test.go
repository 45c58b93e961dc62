package supervisor_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/parts"
)

// fixture is a directory for supervising real processes.
type fixture struct {
	testing.TB
	*supervisor.Supervisor
	dir string
}

func open(t testing.TB, dir string) fixture {
	t.Helper()
	parts.DefaultSignals()

	r, err := supervisor.Open(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	fx := fixture{t, r, dir}
	t.Cleanup(func() {
		all, err := r.List()
		for _, run := range all {
			if run.Exit == nil && run.PID > 1 {
				_ = syscall.Kill(run.PID, syscall.SIGKILL)
			}
		}
		fx.must(err)
		for name := range all {
			fx.exited(name)
		}
		fx.until("without processes", func() bool { return len(parents(t, dir)) == 0 })
		fx.must(r.Close())
	})
	return fx
}

// detach fails if a command holds the pipes of its starter.
func detach(ctx context.Context, argv []string) (err error) {
	log := slog.New(slog.NewTextHandler(writer(func(line []byte) { err = errors.New(string(line)) }), nil))
	_, err2 := command.Exec{Log: log}.Run(ctx, command.Cmd{Argv: append([]string{"/usr/bin/setsid", "-f"}, argv...)})
	return errors.Join(err, err2)
}

type writer func([]byte)

func (w writer) Write(b []byte) (int, error) {
	w(b)
	return len(b), nil
}

func (fx fixture) must(err error) {
	fx.Helper()
	if err != nil {
		fx.Fatal(err)
	}
}

func (fx fixture) start(name, script string) (pid int) {
	fx.Helper()
	fx.must(fx.Start(fx.Context(), name, []string{"/bin/sh", "-c", script}, detach))
	return fx.run(name).PID
}

func (fx fixture) run(name string) supervisor.Run {
	fx.Helper()
	all, err := fx.List()
	fx.must(err)
	return all[name]
}

func (fx fixture) until(what string, f func() bool) {
	fx.Helper()
	late, poll := time.NewTimer(time.Minute), time.NewTicker(5*time.Millisecond)
	defer late.Stop()
	defer poll.Stop()
	for !f() {
		select {
		case <-late.C:
			fx.Fatalf("after a minute: not %s", what)
		case <-poll.C:
		}
	}
}

// exited waits for the exit status.
func (fx fixture) exited(name string) int {
	fx.Helper()
	fx.until(name+" has ended", func() bool { return fx.run(name).Exit != nil })
	return *fx.run(name).Exit
}

func (fx fixture) output(name string) string {
	fx.Helper()
	return fx.selected(name, supervisor.Selection{Tail: -1})
}

func TestRuns_exitStatus(t *testing.T) {
	s := open(t, t.TempDir())
	for _, tt := range []struct {
		script, output string
		status         int
	}{
		{"exit 0", "", 0},
		{"echo out; echo err >&2; exit 3", "out\nerr\n", 3},
		{"cat; pwd", "/\n", 0}, // without input
		{"kill -TERM $$; echo no", "", 143},
		{"kill -INT $$; echo no", "", 130},
		{"kill -QUIT $$; echo no", "", 131},
		{"kill -KILL $$", "", 137},
	} {
		before := time.Now()
		s.start("a", tt.script)
		if got := s.exited("a"); got != tt.status {
			t.Errorf("%s: status %d, want %d", tt.script, got, tt.status)
		}
		if started := s.run("a").Started; started.Before(before.Add(-time.Second)) || started.After(time.Now().Add(time.Second)) {
			t.Errorf("started at %v, want %v", started, before)
		}
		if got := s.output("a"); !strings.HasPrefix(got, tt.output) || strings.Contains(got, "no\n") {
			t.Errorf("%s: output %q, want %q", tt.script, got, tt.output)
		}
		s.must(s.Forget("a"))
	}
	s.must(s.Start(t.Context(), "a", []string{"/no/such/command"}, detach))
	if got := s.exited("a"); got != 127 || !strings.Contains(s.output("a"), "/no/such/command: not found") {
		t.Errorf("missing command: status %d, output %q", got, s.output("a"))
	}
	s.must(s.Forget("a"))
	s.must(s.Forget("a"))
	if entries, err := os.ReadDir(s.dir); err != nil || len(entries) != 1 || entries[0].Name() != "layout.json" {
		t.Errorf("left: %v, %v", entries, err)
	}
}

// The supervisor of an earlier command does not record its exit as that of the next one.
func TestRuns_startedAgain(t *testing.T) {
	s := open(t, t.TempDir())

	// Until the command has begun, the next start would cancel it.
	first := s.start("a", "echo begun; exec sleep 1000")
	s.until("begun", func() bool { return s.output("a") != "" })

	second := s.start("a", "exec sleep 1000")
	s.must(syscall.Kill(first, syscall.SIGKILL))
	s.until("without the first parent", func() bool { return len(parents(t, s.dir)) == shellsPerCommand })
	if got := s.run("a"); got.PID != second || got.Exit != nil {
		t.Errorf("%+v, want process %d", got, second)
	}
}

// TestRuns_lateStart: an agent was killed when it had started a command, and the next agent
// starts one before the first has begun.
func TestRuns_lateStart(t *testing.T) {
	s := open(t, t.TempDir())
	late := errors.New("killed")
	var begin []string
	err := s.Start(t.Context(), "a", []string{"/bin/sh", "-c", "echo first"}, func(_ context.Context, argv []string) error {
		begin = argv
		return late
	})
	if !errors.Is(err, late) {
		t.Fatal(err)
	}
	second := s.start("a", "exec sleep 1000")
	if out, err := exec.CommandContext(t.Context(), begin[0], begin[1:]...).CombinedOutput(); err == nil || len(out) > 0 {
		t.Errorf("the first start: %v\n%s", err, out)
	}
	if got := s.run("a"); got.PID != second || got.Exit != nil || s.output("a") != "" {
		t.Errorf("%+v, output %q, want process %d", got, s.output("a"), second)
	}
}

// shellsPerCommand counts the parent of a command, and that of its log's writer.
const shellsPerCommand = 2

// parents lists the parents of commands in dir: shells that have it as an argument.
func parents(t testing.TB, dir string) []int { return processes(t, "\x00keel-run\x00"+dir) }

// processes lists the processes with a text in their command line.
func processes(t testing.TB, text string) (pids []int) {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		line, err := os.ReadFile(file)
		if err != nil || !bytes.Contains(line, []byte(text)) {
			continue // another process, or one that has exited
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err != nil {
			t.Fatal(err)
		}
		pids = append(pids, pid)
	}
	return pids
}

// starterEnv makes the test binary a process that starts a command and is killed.
const starterEnv = "KEEL_TEST_STARTER"

func TestRuns_starterIsKilled(t *testing.T) {
	if dir := os.Getenv(starterEnv); dir != "" {
		r, err := supervisor.Open(t.Context(), dir)
		if err == nil {
			err = r.Start(t.Context(), "a", []string{"/bin/sh", "-c", "echo one; while [ ! -e " + dir + "/go ]; do sleep 0.01; done; echo two; exit 3"}, detach)
		}
		if err != nil {
			t.Fatal(err)
		}
		_ = syscall.Kill(0, syscall.SIGKILL) // with its whole process group
	}
	s := open(t, t.TempDir())
	starter := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestRuns_starterIsKilled$")
	starter.Env = append(os.Environ(), starterEnv+"="+s.dir)
	starter.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if out, err := starter.CombinedOutput(); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Fatalf("the starter: %v\n%s", err, out)
	}
	if run := s.run("a"); run.PID == 0 || run.Exit != nil || syscall.Kill(run.PID, 0) != nil {
		t.Fatalf("after the death of its starter: %+v", run)
	}
	s.must(os.WriteFile(filepath.Join(s.dir, "go"), nil, 0o600))
	if got := s.exited("a"); got != 3 || s.output("a") != "one\ntwo\n" {
		t.Errorf("status %d, output %q", got, s.output("a"))
	}
}

// The exit status is then unknown, and the command does not appear to run forever.
func TestRuns_parentIsKilled(t *testing.T) {
	s := open(t, t.TempDir())
	pid := s.start("a", "exec sleep 1000")
	for _, parent := range parents(t, s.dir) {
		s.must(syscall.Kill(parent, syscall.SIGKILL))
	}
	s.until("without a parent", func() bool { return len(parents(t, s.dir)) == 0 })
	if err := syscall.Kill(pid, 0); err != nil {
		t.Errorf("the command exited with its parent: %v", err)
	}
	s.must(syscall.Kill(pid, syscall.SIGKILL))
	if run := s.run("a"); run.PID != pid || run.Exit != nil {
		t.Errorf("%+v", run)
	}
	s.must(s.Clear("a"))
}

// Commands start, run and exit, and their exit status is recorded.
func TestRuns_fullDisk(t *testing.T) {
	parts.Need(t, "root")
	dir := t.TempDir()
	if err := syscall.Mount("keel-test", dir, "tmpfs", 0, "size=1m"); err != nil {
		parts.Missing(t, "mounts", err.Error())
	}
	defer func() {
		if err := syscall.Unmount(dir, 0); err != nil {
			t.Error(err)
		}
	}()
	t.Run("full", func(t *testing.T) {
		s := open(t, dir)
		fill := func() {
			t.Helper()
			f, err := os.OpenFile(filepath.Join(dir, "full"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
			s.must(err)
			for _, size := range []int{64 << 10, 1} {
				for err = nil; err == nil; {
					_, err = f.Write(make([]byte, size))
				}
			}
			s.must(f.Close())
		}
		s.start("before", "while [ ! -e "+dir+"/go ]; do echo much output; done; exit 3")
		fill()
		s.start("after", "echo x; while [ ! -e "+dir+"/go ]; do sleep 0.01; done; exit 4")
		for _, name := range []string{"before", "after"} {
			if run := s.run(name); run.Exit != nil || syscall.Kill(run.PID, 0) != nil {
				t.Errorf("%s was stopped by the full disk: %+v", name, run)
			}
		}
		s.must(os.Mkdir(filepath.Join(dir, "go"), 0o700))
		if before, after := s.exited("before"), s.exited("after"); before != 3 || after != 4 {
			t.Errorf("status %d and %d", before, after)
		}
	})
}

func TestCancelStart(t *testing.T) {
	s := open(t, t.TempDir())
	s.must(s.CancelStart("never-started"))

	pid := s.start("running", "exec sleep 1000")
	s.must(s.CancelStart("running"))

	if run := s.run("running"); run.PID != pid || run.Parent == 0 {
		t.Errorf("the record of a running command has become %+v", run)
	}

	var late *exec.Cmd

	interrupt := func(_ context.Context, argv []string) error {
		late = exec.CommandContext(t.Context(), argv[0], argv[1:]...)

		return context.Canceled
	}

	trace := filepath.Join(t.TempDir(), "trace")
	if err := s.Start(t.Context(), "late", []string{"touch", trace}, interrupt); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}

	s.must(s.CancelStart("late"))
	_ = late.Run() // it gives up

	if _, err := os.Stat(trace); err == nil {
		t.Error("the command has run")
	}

	// An exit status would count as a failure of the command.
	if run := s.run("late"); run != (supervisor.Run{}) {
		t.Errorf("a cancelled start has the record %+v", run)
	}
}

// stallStart interrupts a start whose supervisor stalls just before it records the process ID.
// resume lets that finish, and reports whether the command has run.
func (fx fixture) stallStart(name string) (resume func() (ran bool)) {
	const stallingLn = `#!/bin/sh
		[ "$3" != pid ] || { : >"$0.stalled"; read -r _ <&9; }
		PATH=${PATH#*:} exec ln "$@"`

	dir := fx.TempDir()
	fx.must(os.WriteFile(dir+"/ln", []byte(stallingLn), 0o700))

	stall, release, err := os.Pipe()
	fx.must(err)
	fx.Cleanup(func() { _, _ = stall.Close(), release.Close() })

	var late *exec.Cmd

	err = fx.Start(fx.Context(), name, []string{"touch", dir + "/trace"}, func(_ context.Context, argv []string) error {
		late = exec.CommandContext(fx.Context(), argv[0], argv[1:]...)
		late.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
		late.ExtraFiles = []*os.File{9 - 3: stall}
		fx.must(late.Start())

		return context.Canceled
	})
	if !errors.Is(err, context.Canceled) {
		fx.Fatal(err)
	}

	exists := func(file string) bool {
		_, err := os.Stat(dir + file)
		return err == nil
	}

	fx.until("stalled", func() bool { return exists("/ln.stalled") })

	return func() bool {
		fx.must(release.Close())
		fx.must(late.Wait())

		return exists("/trace")
	}
}

func TestCancelStart_holdsWhileTheRecordIsRemoved(t *testing.T) {
	s := open(t, t.TempDir())
	resume := s.stallStart("late")

	s.must(s.CancelStart("late"))
	s.must(os.Remove(s.dir + "/late/last/pid")) // as Clear does before it removes the directory

	if resume() {
		t.Error("the command has run")
	}
}

// openOnTmpfs returns a fixture on a file system with few inodes.
func openOnTmpfs(t *testing.T) fixture {
	parts.Need(t, "root")

	dir := t.TempDir()
	if err := syscall.Mount("keel-test", dir, "tmpfs", 0, "nr_inodes=16"); err != nil {
		parts.Missing(t, "mounts", err.Error())
	}

	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })

	return open(t, dir)
}

// An operator must be able to delete the jail that has filled the disk.
func TestCancelStart_withoutSpace(t *testing.T) {
	s := openOnTmpfs(t)
	resume := s.stallStart("late")

	var full error
	for full == nil {
		_, full = os.MkdirTemp(s.dir+"/late", "filler")
	}

	s.must(s.CancelStart("late"))
	s.must(syscall.Mount("", s.dir, "", syscall.MS_REMOUNT, "nr_inodes=32"))

	if resume() {
		t.Error("the command has run once there was space")
	}
}

// A jail must stop even if the disk has failed.
func TestCancelStart_readOnly(t *testing.T) {
	s := openOnTmpfs(t)
	s.must(os.MkdirAll(s.dir+"/late/last", 0o700))
	s.must(syscall.Mkfifo(s.dir+"/late/last/start", 0o600))
	s.must(syscall.Mount("", s.dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))

	s.must(s.CancelStart("late"))
}

// The monitor writes the log of a runtime, so no second shell is needed to copy the output.
func TestStartRuntime_needsOneShell(t *testing.T) {
	s := open(t, t.TempDir())
	pidFile := s.dir + "/a/pid"

	script := "echo $$ >" + pidFile + "; echo begun; " + s.waitFor("counted") + "; exit 3"
	s.must(s.StartRuntime(t.Context(), "a", pidFile, []string{"sh", "-c", script}, detach))
	s.until("begun", func() bool { return s.output("a") == "begun\n" })

	shells := parents(t, s.dir)
	if len(shells) != 1 {
		t.Errorf("the shells are %v, want one", shells)
	}

	s.proceed("counted")

	if got := s.exited("a"); got != 3 {
		t.Errorf("status %d, want 3", got)
	}
}

func TestStartRuntime_logsAFailureOfTheMonitor(t *testing.T) {
	s := open(t, t.TempDir())

	// The signal makes the monitor print a trace and exit.
	script := "kill -ABRT $PPID; while kill -0 $PPID 2>/dev/null; do sleep 0.01; done"
	s.must(s.StartRuntime(t.Context(), "a", s.dir+"/a/pid", []string{"sh", "-c", script}, detach))
	s.exited("a")

	if got := s.output("a"); !strings.Contains(got, "SIGABRT") {
		t.Errorf("output %.200q, want the monitor's trace", got)
	}
}
