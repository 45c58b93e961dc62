// Package cli implements the keel command line: the built-in commands, such as apply and diff, and the commands that
// backends register.
//
// The main package calls [Main] with a [plugin.Set], which holds the backends and handlers of the binary. The generator
// of the reference calls [Describe]. Inside the package, an app holds the state of one invocation, a catalog looks up
// backends and kinds, and a documentReader reads the input files.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/cmd/cli/internal/config"
	_ "github.com/tlspu/keel/cmd/cli/internal/heap" // speeds up short commands
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// app holds the dependencies and state of one CLI invocation.
type app struct {
	set      plugin.Set
	args     []string // without the program's name
	in       io.Reader
	out      *output.Stream
	err      io.Writer
	now      func() time.Time
	after    func(time.Duration) <-chan time.Time // like time.After
	uid      int
	format   string           // the output format, set when the settings are loaded
	bindings []config.Binding // set when the settings are loaded; see checkBindings
	warnings output.WarningList
}

// Main runs the CLI and returns the exit code. SIGINT, SIGTERM and SIGHUP stop read-only
// commands immediately and others after the current step. A second signal kills the
// process, which is safe at any point.
func Main(ctx context.Context, set plugin.Set) int {
	ctx, stop := signal.NotifyContext(ctx, shutdownSignals()...)
	defer stop()

	context.AfterFunc(ctx, stop)

	// With a handler for SIGPIPE, a closed pipe causes a write error and does not kill the process. Ignoring the signal
	// would do the same, but all child processes, such as jails, would inherit that setting. For the same reason, the
	// signals that the parent process ignores get this handler too.
	dropped := make(chan os.Signal, 1)

	signal.Notify(dropped, syscall.SIGPIPE)
	defer signal.Stop(dropped)

	for _, s := range []os.Signal{os.Interrupt, syscall.SIGHUP} {
		if signal.Ignored(s) {
			signal.Notify(dropped, s)
		}
	}

	a := &app{
		set:   set,
		args:  os.Args[1:],
		in:    os.Stdin,
		out:   output.NewStream(os.Stdout),
		err:   os.Stderr,
		now:   time.Now, //nolint:forbidigo // the real clock is injected here
		after: time.After,
		uid:   os.Geteuid(),
	}

	return a.run(ctx)
}

// shutdownSignals lists the signals that end a command. It omits the signals that the parent process ignores, as nohup
// does with SIGHUP.
func shutdownSignals() []os.Signal {
	signals := []os.Signal{syscall.SIGTERM}
	for _, s := range []os.Signal{os.Interrupt, syscall.SIGHUP} {
		if !signal.Ignored(s) {
			signals = append(signals, s)
		}
	}

	return signals
}

// run executes the command, prints its error and returns the exit code.
func (a *app) run(ctx context.Context) int {
	root := a.command()
	root.SetArgs(withLongGroupFlags(root, a.catalog().backends(), a.args))

	cmd, err := root.ExecuteContextC(ctx)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = &report.ExitError{Code: output.ExitInterrupted, Err: err}
	}

	if lost := a.out.Err(); lost != nil {
		if errors.Is(lost, syscall.EPIPE) {
			return output.ExitPipe
		}

		err = fmt.Errorf("write standard output: %w", lost)
	}

	code := codeOf(err)
	if err := a.printJSONError(cmd, code, err); err != nil {
		a.printError(err)
	}

	var usage *usageError
	switch {
	case err == nil, isSilent(err):
	case errors.As(err, &usage):
		a.eprintf("Usage: %s", cmd.UseLine())
		a.printError(err)
	case code == output.ExitInterrupted:
		a.eprintf("Interrupted")
	default:
		a.printError(err)
	}

	return code
}

// printError prints err with "Error:" before each line.
func (a *app) printError(err error) {
	for _, line := range report.Lines(err) {
		a.eprintf("%s: %s", report.PainterFor(a.err).Paint(report.Red, "Error"), apidoc.Printable(line))
	}
}

// eprintf prints a line on standard error and ignores write errors.
func (a *app) eprintf(format string, args ...any) {
	_, _ = fmt.Fprintf(a.err, format+"\n", args...)
}

// runReadOnly runs f, which must not modify anything. If ctx is cancelled or standard output is closed, f gets one
// second to stop its subprocesses and is then abandoned. Commands that change something must not use runReadOnly,
// because a closed pipe must not leave a host half changed.
func (a *app) runReadOnly(ctx context.Context, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	a.out.OnError(cancel)
	var err error
	done := make(chan struct{})

	go func() {
		defer close(done)
		err = f(ctx)
	}()

	select {
	case <-done:
		return err
	case <-ctx.Done():
	}

	grace := time.NewTimer(time.Second)
	defer grace.Stop()

	select {
	case <-done:
	case <-grace.C:
	}

	return ctx.Err()
}
