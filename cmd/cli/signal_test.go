package cli

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestMain makes the test binary act as the program if KEEL_TEST_MACHINE is set: it
// runs Main with a host that is slow to change or to read.
func TestMain(m *testing.M) {
	if kind := os.Getenv("KEEL_TEST_MACHINE"); kind != "" {
		os.Exit(Main(context.Background(), slowFixture(kind).set())) //nolint:forbidigo // here it is the main of a program
	}
	os.Exit(m.Run())
}

// slowFixture returns a host on which a step, or an observation, prints when it begins. A
// "slow step" returns after the first signal, and others never do.
func slowFixture(kind string) *fixture {
	f := &fixture{have: map[string]string{}}
	never := make(chan os.Signal)
	begun := func(until <-chan os.Signal) {
		_, _ = os.Stdout.WriteString("begun\n")
		<-until
	}
	switch kind {
	case "slow step":
		arrived := make(chan os.Signal, 1)
		signal.Notify(arrived, shutdownSignals()...)
		f.during = func() {
			begun(arrived)
			<-time.After(300 * time.Millisecond) // Main handles the signal during this step, not before it
			_, _ = os.Stdout.WriteString("finished\n")
		}
	case "signalled child":
		f.onValidate = func() {
			for _, name := range []string{"HUP", "INT"} {
				child := exec.Command("sh", "-c", "kill -s $0 $PPID $$", name)
				_ = child.Run() // the error is in the state
				_, _ = os.Stdout.WriteString(child.ProcessState.String() + "\n")
			}
		}
	case "stuck step":
		f.during = func() { begun(never) }
	case "stuck reading":
		f.onValidate = func() { begun(never) }
	case "stuck look":
		f.looking = func() { begun(never) }
	}
	return f
}

// process is the program under test, started with two notes to manage.
type process struct {
	t   *testing.T
	cmd *exec.Cmd
	out *bufio.Reader
	err strings.Builder
}

func start(t *testing.T, machine string, args ...string) *process {
	t.Helper()
	dir := t.TempDir()
	if args[0] != "validate" {
		args = append(args, "--root", dir)
	}
	p := &process{t: t, cmd: exec.CommandContext(t.Context(), os.Args[0], args...)}
	p.cmd.Env = append(os.Environ(), "KEEL_TEST_MACHINE="+machine, "KEEL_CONFIG=/dev/null")
	p.cmd.Stdin = strings.NewReader("kind: Note\nname: a\nwant: one\n---\nkind: Note\nname: b\nwant: two\n")
	p.cmd.Stderr = &p.err
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.out = bufio.NewReader(out)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := p.out.ReadString('\n'); err != nil || line != "begun\n" {
		t.Fatalf("it began with %q, %v; %s", line, err, p.err.String())
	}
	return p
}

func (p *process) signal(s os.Signal) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// end waits for the process to exit and returns its remaining output.
func (p *process) end() (out string, state *os.ProcessState) {
	p.t.Helper()
	rest, err := io.ReadAll(p.out)
	if err != nil {
		p.t.Fatal(err)
	}
	_ = p.cmd.Wait() // the error is in the state
	return string(rest), p.cmd.ProcessState
}

func TestMain_signalLetsTheStepFinish(t *testing.T) {
	for _, s := range shutdownSignals() {
		t.Run(s.String(), func(t *testing.T) {
			c := start(t, "slow step", "apply", "-f", "-")
			c.signal(s)
			out, state := c.end()
			if state.ExitCode() != 130 {
				t.Errorf("%s; %s", state, c.err.String())
			}
			if out != "finished\nchanged   a\nnot started b\n" {
				t.Errorf("standard output %q", out)
			}
			if got := c.err.String(); got != "Interrupted\n" {
				t.Errorf("standard error %q", got)
			}
		})
	}
}

func TestMain_signalInterruptsReading(t *testing.T) {
	for _, s := range shutdownSignals() {
		t.Run(s.String(), func(t *testing.T) {
			c := start(t, "stuck look", "diff", "-f", "-")
			c.signal(s)
			out, state := c.end()
			out = strings.ReplaceAll(out, "begun\n", "") // both run concurrently
			if state.ExitCode() != 130 || out != "" || c.err.String() != "Interrupted\n" {
				t.Errorf("%s; out %q, err %q", state, out, c.err.String())
			}
		})
	}
}

// A signal stops a command during a long validation, even apply, because nothing has changed
// yet.
func TestMain_signalInterruptsValidation(t *testing.T) {
	for command, want := range map[string]string{
		"apply":    "not started stdin document 1\nnot started stdin document 2\n",
		"diff":     "",
		"validate": "",
	} {
		t.Run(command, func(t *testing.T) {
			c := start(t, "stuck reading", command, "-f", "-")
			c.signal(syscall.SIGTERM)
			out, state := c.end()
			if state.ExitCode() != 130 || out != want || c.err.String() != "Interrupted\n" {
				t.Errorf("%s; out %q, want %q, err %q", state, out, want, c.err.String())
			}
		})
	}
}

// Python's subprocess.DEVNULL is /dev/null, open for reading and writing. Go opens the same for a
// process that starts without standard output, so the two cannot be told apart.
func TestMain_standardOutputIsDiscarded(t *testing.T) {
	for _, tt := range []struct {
		name, shell string
		want        int
	}{
		{"as Python does", `exec "$0" handlers 1<>/dev/null`, 0},
		{"closed", `exec "$0" handlers >&-`, 0},
		{"closed, and nothing to print", `exec "$0" help none >&-`, 1},
		{"thrown away", `exec "$0" handlers >/dev/null`, 0},
		{"a daemon's", `exec "$0" handlers <>/dev/null 1<>/dev/null`, 0},
		{"not writable", `exec "$0" handlers 1</dev/null`, 16},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", tt.shell, os.Args[0])
			cmd.Env = append(os.Environ(), "KEEL_TEST_MACHINE=plain", "KEEL_CONFIG=/dev/null")
			cmd.Stdin = strings.NewReader("")
			var errs strings.Builder
			cmd.Stderr = &errs
			_ = cmd.Run() // the error is in the state
			if cmd.ProcessState.ExitCode() != tt.want || tt.want == 16 && !strings.HasPrefix(errs.String(), "Error: write standard output: ") {
				t.Errorf("%s; err %q", cmd.ProcessState, errs.String())
			}
		})
	}
}

func TestMain_signalsThatAreIgnoredStayIgnored(t *testing.T) {
	if slices.Contains(shutdownSignals(), os.Signal(syscall.SIGHUP)) { // otherwise nohup ignored it already
		signal.Ignore(syscall.SIGHUP)
		defer signal.Reset(syscall.SIGHUP)
	}
	if got := shutdownSignals(); slices.Contains(got, os.Signal(syscall.SIGHUP)) || len(got) == 0 {
		t.Errorf("signals that end a command: %v", got)
	}
}

func TestMain_childrenInheritNoIgnoredSignals(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `trap '' HUP INT; exec "$0" validate -f -`, os.Args[0])
	cmd.Env = append(os.Environ(), "KEEL_TEST_MACHINE=signalled child", "KEEL_CONFIG=/dev/null")
	cmd.Stdin = strings.NewReader("kind: Note\nname: a\nwant: one\n")

	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "signal: hangup\nsignal: interrupt\n") {
		t.Errorf("got %v:\n%s", err, out)
	}
}

func TestMain_secondSignalTerminates(t *testing.T) {
	c := start(t, "stuck step", "apply", "-f", "-")
	done := make(chan *os.ProcessState, 1)
	go func() {
		_, state := c.end()
		done <- state
	}()
	again := time.NewTicker(20 * time.Millisecond)
	defer again.Stop()
	for {
		select {
		case state := <-done:
			if status := state.Sys().(syscall.WaitStatus); !status.Signaled() || status.Signal() != syscall.SIGTERM {
				t.Errorf("it exited with %s", state)
			}
			return
		case <-again.C:
			_ = c.cmd.Process.Signal(syscall.SIGTERM) // a shell may ignore SIGINT for us; it may have just exited
		}
	}
}

func TestMain_brokenPipe(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "handlers")
	cmd.Env = append(os.Environ(), "KEEL_TEST_MACHINE=plain")
	var errs strings.Builder
	cmd.Stdout, cmd.Stderr = w, &errs
	_ = cmd.Run() // the error is in the state
	if cmd.ProcessState.ExitCode() != 141 || errs.Len() > 0 {
		t.Errorf("%s; err %q", cmd.ProcessState, errs.String())
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}
