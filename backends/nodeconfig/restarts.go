package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/statefile"
)

// restartsSettings holds the flags of keel node restarts.
type restartsSettings struct {
	Root   string `flag:"root" usage:"root directory of the host"`
	Output string `flag:"output" short:"o" usage:"output format" enum:"text|json"`
}

// Host returns the root to read.
func (s *restartsSettings) Host() (root, execMode string) { return s.Root, "" }

// dropSettings holds the flags of keel node restarts drop.
type dropSettings struct {
	Root        string        `flag:"root" usage:"root directory of the host"`
	LockTimeout time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
}

// Host returns the root to change.
func (s *dropSettings) Host() (root, execMode string) { return s.Root, "" }

// RestartsCommand returns the command keel node restarts.
func RestartsCommand() plugin.Command {
	return plugin.Command{
		Name:    "node restarts",
		Summary: "list pending service restarts",
		Long: `List the service restarts that NodeConfig changes have left pending on a host.
An unreadable record is listed as broken, and the exit code is 2.`,
		Example: `  # As root, list the pending restarts of this host
  keel node restarts

  # As root, list the pending restarts of a system mounted at /mnt/debian
  keel node restarts --root /mnt/debian -o json`,
		Settings: func() any { return &restartsSettings{Root: "/", Output: "text"} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			return listRestarts(ctx, env, settings.(*restartsSettings).Output)
		},
	}
}

// DropCommand returns the command keel node restarts drop.
func DropCommand() plugin.Command {
	return plugin.Command{
		Name:    "node restarts drop",
		Summary: "discard pending restarts",
		Long: `Discard the pending restarts of the given NodeConfigs. Use the names that
keel node restarts lists.

No service is restarted, so each service keeps running with its previous
configuration until something else restarts it. You can also drop a broken
record, but not a record that a newer version of Keel wrote.

If any of the names has no record, nothing is dropped.`,
		Args: "NAME...",
		Example: `  # As root, drop the pending restarts of the NodeConfig named sshd in a system
  # mounted at /mnt/debian
  keel node restarts drop sshd --root /mnt/debian`,
		Settings: func() any { return &dropSettings{Root: "/", LockTimeout: 5 * time.Minute} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			env.LockTimeout = settings.(*dropSettings).LockTimeout
			return dropRestarts(ctx, env)
		},
	}
}

// listRestarts prints the restart journals of the host. If a journal is unreadable, it is listed as broken, and
// listRestarts returns an error afterwards.
func listRestarts(ctx context.Context, env plugin.Env, output string) error {
	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	list, err := restart.List(ctx, tree, JournalDir, Suffix)
	if err := errors.Join(err, tree.Close()); err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	all := []pendingRestart{}
	rows := [][]string{{"NAME", "PHASE", "UNITS", "RECORD"}}
	var broken []error

	for _, one := range list {
		p := newPendingRestart(one)
		all = append(all, p)
		rows = append(rows, []string{p.Name, p.Phase, p.summary(), p.Path})
		broken = append(broken, one.Err)
	}

	switch {
	case output == "json":
		err = report.WriteJSON(env.Out, map[string]any{"restarts": all})
	case len(list) == 0:
		_, err = fmt.Fprintln(env.Out, "no restart is pending")
	default:
		err = report.WriteTable(env.Out, rows)
	}

	if err != nil {
		return err
	}

	if err := errors.Join(broken...); err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	return nil
}

// A pendingRestart is one item in the output of keel node restarts: the services that one
// NodeConfig has yet to restart. If the file that lists them cannot be read, Phase is "broken" or
// "newer", and Error is the reason.
type pendingRestart struct {
	Name   string   `json:"name"`
	Phase  string   `json:"phase"`
	Units  []string `json:"units"`
	Reload bool     `json:"reload"`
	Path   string   `json:"path"`
	Error  string   `json:"error"`
}

func newPendingRestart(one restart.Entry) pendingRestart {
	p := pendingRestart{
		Name:   one.Name,
		Phase:  one.Record.Phase,
		Units:  one.Record.Names(),
		Reload: one.Record.Reload,
		Path:   one.Path,
	}

	if one.Err != nil {
		p.Phase = "broken"
		p.Error = report.OneLine(one.Err)
	}

	if statefile.IsNewer(one.Err) {
		p.Phase = "newer"
	}

	if p.Units == nil {
		p.Units = []string{}
	}

	return p
}

// summary describes the pending work.
func (p pendingRestart) summary() string {
	switch {
	case len(p.Units) > 0:
		return strings.Join(p.Units, ", ")
	case p.Reload:
		return restart.Reload
	}

	return "(none)"
}

// dropRestarts removes the records that env.Args names, under the host's lock.
func dropRestarts(ctx context.Context, env plugin.Env) (err error) {
	if len(env.Args) == 0 {
		return &report.ExitError{
			Code: report.ExitUsage,
			Err:  errors.New("specify at least one name from keel node restarts"),
		}
	}

	for _, name := range env.Args {
		if strings.Contains(name, "/") {
			return &report.ExitError{
				Code: report.ExitUsage,
				Err:  fmt.Errorf("name %q: must not contain a slash: use a name from keel node restarts", name),
			}
		}
	}

	if err := env.RequireRoot("root"); err != nil {
		return err
	}

	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	defer func() { err = errors.Join(err, tree.Close()) }()

	unlock, err := env.Lock(ctx, tree, "keel node restarts drop")
	if err != nil {
		return err
	}
	defer unlock()

	list, err := restart.List(ctx, tree, JournalDir, Suffix)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	chosen, err := named(list, env.Args)
	if err != nil {
		return err
	}

	for _, one := range chosen {
		if statefile.IsNewer(one.Err) {
			return one.Err // fail before any record is dropped
		}
	}

	for _, one := range chosen {
		if err := restart.NewFile(tree, one.Path).Clear(ctx); err != nil {
			return fmt.Errorf("drop %s: %w", one.Name, err)
		}

		p := newPendingRestart(one)
		text := p.Phase + " " + p.summary()
		if one.Err != nil {
			text = "broken record " + p.Path
		}

		_, err := fmt.Fprintf(env.Out, "dropped   %s: %s\n", document.Printable(one.Name), document.Printable(text))
		if err != nil {
			return err
		}
	}

	return nil
}

// named returns the pending restarts in list that have the given names, without duplicates. A name
// that is not in list is an error.
func named(list []restart.Entry, names []string) (chosen []restart.Entry, err error) {
	var all []string
	for _, one := range list {
		all = append(all, one.Name)
	}

	var unknown []error
	for i, name := range names {
		at := slices.Index(all, name)
		switch {
		case slices.Contains(names[:i], name):
			continue // given twice
		case at >= 0:
			chosen = append(chosen, list[at])
		default:
			hint := "keel node restarts lists all of them"
			if near := document.Nearest(name, all); near != "" {
				hint = "did you mean " + near + "?"
			}

			unknown = append(unknown, fmt.Errorf("no restart of %q is pending: %s", name, hint))
		}
	}

	return chosen, errors.Join(unknown...)
}
