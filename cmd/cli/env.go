package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"time"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// hostSettings holds the flags shared by commands that access a host.
type hostSettings struct {
	Root     string `flag:"root" binding:"setting" usage:"root directory of the host"`
	ExecMode string `flag:"exec-mode" binding:"flag" usage:"how to run commands on the host" enum:"auto|direct|chroot|nsenter"`
}

func localHost() hostSettings { return hostSettings{Root: "/", ExecMode: command.Auto} }

// defaultLockTimeout is how long a run waits for the host's lock.
const defaultLockTimeout = 5 * time.Minute

// userName returns the name of the user who runs the command. Under sudo or doas, that is the original user rather than
// root.
func userName(uid int) string {
	if uid == 0 {
		return cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("DOAS_USER"), "root")
	}

	return cmp.Or(os.Getenv("USER"), strconv.Itoa(uid))
}

// env returns the Env for a command that accesses no host.
func (a *app) env(log *slog.Logger) plugin.Env {
	return plugin.Env{
		Version:  buildInfo().Version,
		Run:      noHostRunner{},
		Handlers: a.set.Handlers,
		In:       a.in,
		Out:      a.out,
		Err:      a.err,
		Now:      a.now,
		User:     userName(a.uid),
		Log:      log,
		UID:      a.uid,

		LockTimeout: defaultLockTimeout,
	}
}

// withHost returns a copy of an Env with access to the host at the given root directory. The flag argument names the
// flag that has set that directory, for error messages. If readOnly is set, only commands that are marked as queries
// may run.
func (a *app) withHost(env plugin.Env, flag, root, execMode string, readOnly bool) (plugin.Env, error) {
	if root == "" {
		return env, usagef("--%s is empty: specify the host's root directory, or /", flag)
	}

	path, err := filepath.Abs(root)
	if err != nil {
		return env, fmt.Errorf("root %s: %w", root, err)
	}

	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return env, exitWith(report.ExitUnreadable, fmt.Errorf(
			"root %w: specify the host's root directory with --%s; / is the local host",
			pathError(path, err), flag))
	}

	if err != nil {
		return env, exitWith(report.ExitUnreadable, fmt.Errorf("root %w", pathError(path, err)))
	}

	if !info.IsDir() {
		return env, exitWith(report.ExitUnreadable, fmt.Errorf("root %s: the path is not a directory", apidoc.Printable(path)))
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
		env.ReadOnly = true
	}

	env.Root = path
	env.Run = run
	return env, nil
}

// noHostRunner is the Runner of an Env without a host. It refuses to run any program.
type noHostRunner struct{}

func (noHostRunner) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	return nil, fmt.Errorf("run %s: this command has no access to a host", c)
}
