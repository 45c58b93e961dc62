package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// hostSettings has the settings of every command that accesses a machine.
type hostSettings struct {
	Root     string `flag:"root" usage:"directory of the machine's root file system"`
	ExecMode string `flag:"exec-mode" usage:"how commands reach the root" enum:"auto|direct|chroot|nsenter"`
}

func localHost() hostSettings { return hostSettings{Root: "/", ExecMode: command.Auto} }

// defaultLockTimeout is how long a run waits for the machine's lock.
const defaultLockTimeout = 5 * time.Minute

// env returns the Env for a command that accesses no machine.
func (a *app) env(log *slog.Logger) plugin.Env {
	return plugin.Env{
		Version:  buildInfo().Version,
		Run:      noHostRunner{},
		Handlers: a.set.Handlers,
		In:       a.in, Out: a.out, Err: a.err,
		Now: a.now,
		Log: log,
		UID: a.uid,

		LockTimeout: defaultLockTimeout,
	}
}

// withHost adds the machine at root to env; flag names the setting. With look only queries
// can run there.
func (a *app) withHost(env plugin.Env, flag, root, execMode string, readOnly bool) (plugin.Env, error) {
	if root == "" {
		return env, usagef("--%s is empty: name the directory of the machine, or /", flag)
	}
	path, err := filepath.Abs(root)
	if err != nil {
		return env, fmt.Errorf("root %s: %w", root, err)
	}
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return env, exitWith(report.ExitUnreadable, fmt.Errorf("root %w: name the machine's root with --%s; / is this machine", pathError(path, err), flag))
	}
	if err != nil {
		return env, exitWith(report.ExitUnreadable, fmt.Errorf("root %w", pathError(path, err)))
	}
	if !info.IsDir() {
		return env, exitWith(report.ExitUnreadable, fmt.Errorf("root %s: is not a directory", apidoc.Printable(path)))
	}
	if execMode == "" {
		execMode = command.Auto
	}
	run, err := command.At(path, execMode)
	if err != nil {
		return env, &usageError{err}
	}
	if readOnly {
		run = command.NewReadOnly(run)
	}
	env.Root, env.Run = path, run
	return env, nil
}

// noHostRunner refuses all commands.
type noHostRunner struct{}

func (noHostRunner) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	return nil, fmt.Errorf("run %s: this command looks at no machine", c)
}
