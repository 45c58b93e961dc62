package build

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

const (
	// stopGrace is how long a builder may take to stop its containers before it is killed.
	stopGrace = 10 * time.Second

	// reserve is how many bytes a build must leave free. It is more than the agent demands, because a builder goes on
	// writing until it has stopped.
	reserve       = 2 * storage.MinFreeSpace
	spaceInterval = 50 * time.Millisecond
)

// A workspace runs the commands of a builder, within limits of time and disk space.
type workspace struct {
	Options

	runner interface {
		command.Runner
		command.Attacher
	}
}

func (w *workspace) say(text string) { _, _ = fmt.Fprintln(w.Out, text) }

// write replaces a private file in the session's directory, and returns its path. A running build may be reading it.
func (w *workspace) write(name string, content []byte) (string, error) {
	path := w.Dir + "/" + name

	if err := os.WriteFile(path+".new", content, 0o600); err != nil {
		return "", err
	}

	return path, os.Rename(path+".new", path)
}

// ask runs a short command with the user's environment, and returns its output.
func (w *workspace) ask(ctx context.Context, argv []string, env ...string) (string, error) {
	out, err := w.runner.Run(ctx, command.Cmd{Argv: argv, Env: append(os.Environ(), env...), Timeout: 10 * time.Minute, Verbose: true})

	return strings.TrimSpace(string(out)), err
}

// An exitError says that the builder has failed, and has printed the reason.
type exitError struct {
	program string
	status  int
}

func (e exitError) Error() string {
	return fmt.Sprintf("%s exited with status %d", e.program, e.status)
}

// run runs a long command with the user's environment, and shows its output.
func (w *workspace) run(ctx context.Context, cmd command.Cmd, out io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	if w.Timeout > 0 {
		late := fmt.Errorf("%s has not finished within %s: if it needs longer, raise --build-timeout", cmd.Argv[0], w.Timeout)
		defer time.AfterFunc(w.Timeout, func() { cancel(late) }).Stop()
	}

	for _, dir := range append([]string{w.Dir}, w.Protect...) {
		if free, _, err := spaceOf(dir); err == nil { // a directory of the agent may be out of this user's reach
			go func() { cancel(guardSpace(ctx, dir, min(reserve, free/2))) }()
		}
	}

	out = report.Synchronized(out)
	cmd.Env = append(os.Environ(), cmd.Env...)

	status, err := w.runner.Attach(ctx, cmd, command.Streams{In: bytes.NewReader(cmd.Stdin), Out: out, Err: out, Grace: stopGrace})

	switch {
	case err != nil && ctx.Err() != nil:
		return context.Cause(ctx)
	case err == nil && status != 0:
		return exitError{program: cmd.Argv[0], status: status}
	default:
		return err
	}
}

// guardSpace returns an error as soon as fewer bytes than limit are free for a directory, or ctx is done.
func guardSpace(ctx context.Context, dir string, limit int64) error {
	return wait.Poll{Interval: spaceInterval}.Until(ctx, func() (bool, error) {
		if free, _, err := spaceOf(dir); err == nil && free < limit {
			return true, fmt.Errorf("the build was stopped, because it would fill the disk of %s, "+
				"where only %d MiB were left: free some space, or make the build smaller", dir, free>>20)
		}

		return false, nil
	})
}
