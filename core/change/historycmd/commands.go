// Package historycmd implements keel history, keel undo and keel confirm, for all kinds of document. Package
// plugins/all registers the Commands, and passes in the backend-specific logic as Backends.
package historycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const defaultLockTimeout = 5 * time.Minute

// Backends holds the callbacks through which keel history and keel undo use backend-specific logic, such as redacting
// the secrets in a file.
type Backends struct {
	// Redact returns the text of a file without the values that look like secrets.
	Redact func(path, text string) []byte
	// CheckFirewall returns an error if the firewall would block SSH once the given files are written. files maps each
	// path to its text.
	CheckFirewall func(ctx context.Context, env plugin.Env, files map[string]string) error
	// Needed, if set, returns the revert.Options.Needed function for an undo of the named documents.
	Needed func(tree *host.Tree, documents []string) func(*host.UndoRecord) string
	// MergeOwn is passed on as revert.Options.MergeOwn.
	MergeOwn func(path string, earlier, now []byte) []byte
	// Overwritten, if set, is called after an undo has overwritten someone's later version of a file. lost describes
	// that version.
	Overwritten func(ctx context.Context, tree *host.Tree, path string, lost host.Fingerprint) error
	// IsEnforced reports whether an agent on the host manages the document, and would apply it again after an undo.
	IsEnforced func(files *host.View, d *history.Document) bool
}

// Commands returns keel history, keel undo and keel confirm.
func Commands(b Backends) []plugin.Command {
	return []plugin.Command{historyCommand(b), undoCommand(b), confirmCommand()}
}

// withHost opens the host's root and calls f with it. It returns an error if this user may not read the history, which
// requires root.
func withHost(env plugin.Env, f func(*host.Tree) error) error {
	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return report.Exitf(report.ExitUnreadable, "%w", err)
	}
	defer tree.Close() //nolint:errcheck // all writes are synced

	if _, err := tree.List(history.Dir); errors.Is(err, fs.ErrPermission) {
		return report.Exitf(report.ExitNeedsRoot, "only root can read the history in %s: run keel as root", history.Dir)
	}

	return f(tree)
}

// unreadable adds the matching exit code to an error from reading the history.
func unreadable(err error) error {
	if host.IsMissing(err) {
		return report.Exitf(report.ExitNotFound, "%w; keel history lists the changes", err)
	}

	return report.Exitf(report.ExitUnreadable, "%w", err)
}

func printf(env plugin.Env, format string, args ...any) {
	_, _ = fmt.Fprintln(env.Out, document.Printable(fmt.Sprintf(format, args...)))
}

func printItems(env plugin.Env, items ...report.Item) {
	_, _ = io.WriteString(env.Out, report.PainterFor(env.Out).Items(items...))
}

func warn(env plugin.Env, text string) {
	_, _ = fmt.Fprintln(env.Err, "Warning: "+document.Printable(text))
}

type confirmSettings struct {
	LockTimeout time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
}

// Host implements plugin.HostSettings.
func (*confirmSettings) Host() (root, execMode string) { return "/", "" }

func confirmCommand() plugin.Command {
	return plugin.Command{
		Name:    "confirm",
		Summary: "confirm the last change, so that it is not reverted",
		Long: `Keep the last change, and stop the watchdog that would revert it.

Run this command on a console, or in a new SSH connection from another machine.
A connection that was opened before the change is refused, because it does not
prove that you can still log in.

The exit code is 16 if the confirmation is refused or comes too late.`,
		Example: `  # From another machine, confirm a pending change on the host blog, where the
  # user admin can run sudo without a password
  ssh -o ControlPath=none admin@blog sudo keel confirm`,
		Settings: func() any { return &confirmSettings{LockTimeout: defaultLockTimeout} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			env.LockTimeout = settings.(*confirmSettings).LockTimeout
			return withHost(env, func(tree *host.Tree) error { return confirm(ctx, env, tree) })
		},
	}
}

func confirm(ctx context.Context, env plugin.Env, tree *host.Tree) error {
	if env.RequireRoot("root") != nil {
		return report.Exitf(report.ExitNeedsRoot, "only root can confirm a change: run keel as root")
	}

	unlock, err := env.Lock(ctx, tree, "keel confirm")
	if err != nil {
		return err
	}
	defer unlock()

	switch confirmed, err := transaction.Confirm(ctx, env, tree); {
	case err != nil:
		return report.Exitf(report.ExitFailed, "not confirmed: %w", err)
	case confirmed:
		printf(env, "confirmed: the changes will not be reverted")
	default:
		printf(env, "nothing to confirm")
	}

	return nil
}
