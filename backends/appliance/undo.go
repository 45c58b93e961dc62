package appliance

import (
	"context"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/converge"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/rollback"
)

const defaultLockTimeout = 5 * time.Minute

type undoSettings struct {
	Root         string        `flag:"root" usage:"root directory of the host"`
	Force        bool          `flag:"force" usage:"also restore files that have changed since the apply"`
	AllowLockout bool          `flag:"allow-lockout" usage:"make a change to an appliance even if it ends remote access"`
	RunRootTools bool          `flag:"run-root-tools" usage:"with --root, allow running an appliance tree's programs as root; undo runs systemctl"`
	LockTimeout  time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
}

// Host implements plugin.HostSettings.
func (s *undoSettings) Host() (root, execMode string) { return s.Root, "" }

func undoCommand() plugin.Command {
	return plugin.Command{
		Name:    "spec undo",
		Summary: "restore the state before the last apply",
		Long: `Restore the files, accounts, services and firewall that the last apply changed.
An apply that changed nothing does not count.

Later edits to other lines of a shared file are kept. Any other file that has
changed since is named and left alone, and the exit code is 16. The spec itself
is not changed.

An undo that would end remote access is refused, unless --allow-lockout is given.`,
		Example:  "  keel spec undo\n  keel spec undo --force",
		Settings: func() any { return &undoSettings{Root: "/", LockTimeout: defaultLockTimeout} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			return settings.(*undoSettings).run(ctx, env)
		},
	}
}

func (s *undoSettings) run(ctx context.Context, env plugin.Env) error {
	env.LockTimeout = s.LockTimeout
	env = converge.WithConsent(env, s.RunRootTools)

	unlock, err := converge.Lock(ctx, env)
	if err != nil {
		return err
	}
	defer unlock()

	result, err := converge.Undo(ctx, env, converge.UndoOptions{Force: s.Force, AllowLockout: s.AllowLockout})
	if err != nil {
		for _, name := range result.Changed {
			warn(env, name, "has changed since the apply; --force overwrites it")
		}

		return err
	}

	printUndo(env, result)

	if len(result.Changed)+len(result.Problems) > 0 {
		return &report.ExitError{Code: report.ExitFailed}
	}

	return nil
}

func printUndo(env plugin.Env, r rollback.UndoReport) {
	groups := []struct {
		format string
		items  []string
	}{
		{"restored %s", r.Restored},
		{"restored %s, and kept the lines that have changed since", r.Merged},
		{"ran %s", r.Commands},
		{"kept %s, which has other files", r.Kept},
		{"not restored: %s has changed since the apply; --force overwrites it", r.Changed},
		{"not restored: %s must match the other account files", r.Held},
		{"failed: %s", r.Problems},
	}

	lines := 0
	for _, group := range groups {
		for _, item := range group.items {
			_, _ = fmt.Fprintf(env.Out, group.format+"\n", document.Printable(item))
			lines++
		}
	}

	if lines == 0 {
		_, _ = fmt.Fprintln(env.Out, "nothing to undo")
		return
	}

	_, _ = fmt.Fprintf(env.Out, "undo: %d restored, %d not restored\n",
		len(r.Restored)+len(r.Merged), len(r.Changed)+len(r.Held)+len(r.Problems))
}
