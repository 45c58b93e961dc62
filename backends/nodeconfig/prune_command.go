package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

// pruneSettings holds the flags of keel node prune.
type pruneSettings struct {
	Root        string        `flag:"root" usage:"root directory of the host"`
	ExecMode    string        `flag:"exec-mode" usage:"how to run commands on the host" enum:"auto|direct|chroot|nsenter"`
	DryRun      bool          `flag:"dry-run" usage:"show the planned changes without making them"`
	Keep        bool          `flag:"keep" usage:"acknowledge what is kept or orphaned: leave the host as it is, and stop reporting it"`
	LockTimeout time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`

	StabilityWindow time.Duration `flag:"stability-window" usage:"how long a started service must stay active"`

	transaction.Settings
}

// Host returns the root to change.
func (s *pruneSettings) Host() (root, execMode string) { return s.Root, s.ExecMode }

// PruneCommand returns the command keel node prune.
func PruneCommand() plugin.Command {
	return plugin.Command{
		Name:    "node prune",
		Summary: "prune what a NodeConfig has put on this host",
		Long: `Remove what a NodeConfig has created on this host, and restore what the
NodeConfig has replaced.

Pruning keeps anything that another NodeConfig declares, or that someone has
modified in the meantime. It never restores access or privileges that the
NodeConfig removed. keel diff reports the kept items until you accept them by
running this command with --keep.

Pruning gets the same safety checks as keel apply and is recorded in the
history, so keel undo can revert it. If an agent still manages the NodeConfig,
the agent will apply it again.`,
		Args: "NAME",
		Example: `  # As root, preview the pruning of an applied NodeConfig named motd
  keel node prune motd --dry-run

  # As root, remove what the NodeConfig named motd has created
  keel node prune motd`,
		Settings: func() any {
			return &pruneSettings{Root: "/", ExecMode: "auto", LockTimeout: 5 * time.Minute, StabilityWindow: systemd.DefaultWindow}
		},
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			return runPrune(ctx, env, settings.(*pruneSettings))
		},
	}
}

func runPrune(ctx context.Context, env plugin.Env, s *pruneSettings) (err error) {
	if len(env.Args) != 1 || v1alpha1.CheckName(env.Args[0]) != nil {
		return &report.ExitError{Code: report.ExitUsage, Err: errors.New("specify the name of one NodeConfig")}
	}
	if err := env.RequireRoot("root"); err != nil {
		return err
	}

	env.ReadOnly = s.DryRun
	env.LockTimeout = s.LockTimeout
	env.Note = func(_, note string) { _, _ = fmt.Fprintln(env.Out, document.Printable(note)) }

	a, err := OpenApplier(env)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.Tree.Close()) }()

	a.cli = true
	a.Verifier.Window = s.StabilityWindow

	var summary transaction.Summary

	defer func() {
		if summary.Number == 0 && !s.DryRun {
			transaction.NoteRefusal(ctx, env.Root)
		}
	}()

	options, err := s.Options(&a.Tree.View, "keel node prune", s.DryRun)
	if err != nil {
		return err
	}

	change := transaction.New(env, a.Tree, options)

	list, err := a.namedInventory(env.Args[0])
	if err != nil {
		return err
	}

	if s.Keep {
		return a.locked(ctx, change, list.Name, func(list *inventory.List) error {
			return a.keepOrphaned(ctx, list, s.DryRun)
		})
	}

	pruneErr := a.Recording(change).pruneAll(report.WithProgress(ctx, env.Err), change, list)

	summary, err = change.Finish(ctx)
	_, _ = io.WriteString(env.Out, summary.Recorded()+summary.Notice())

	return errors.Join(pruneErr, err)
}

// locked takes the host lock, reads the inventory list of the named NodeConfig again, and passes it to the callback. It
// does nothing if the list no longer exists.
func (a *Applier) locked(ctx context.Context, change *transaction.Transaction, name string, f func(*inventory.List) error) error {
	unlock, err := change.Lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	list, err := a.inventoryOf(name)
	if list == nil {
		return err
	}

	return f(list)
}

// namedInventory is like inventoryOf, but a missing list is an error, which names the NodeConfigs that the host has.
func (a *Applier) namedInventory(name string) (*inventory.List, error) {
	list, err := a.inventoryOf(name)
	if err != nil || list != nil {
		return list, err
	}

	lists, _ := a.inventory().Lists()

	names := []string{}
	for _, list := range lists {
		names = append(names, list.Name)
	}

	return nil, fmt.Errorf("NodeConfig %s has nothing on this host to prune; "+
		"NodeConfigs that can be pruned: [%s]", name, strings.Join(names, ", "))
}

func (a *Applier) pruneAll(ctx context.Context, change *transaction.Transaction, list *inventory.List) error {
	dryRun := change.DryRun
	res := change.Ensure(ctx, a.Target(list.Name, Tombstone(list, false).Unrendered()))

	if items := report.ItemsOf(res, dryRun, nil); items != nil {
		_, _ = fmt.Fprintf(a.env.Out, "pruning %s\n%s", list.Name, report.PainterFor(a.env.Out).Items(items...))
	}

	if res.Err != nil || dryRun {
		return res.Err
	}

	return a.locked(ctx, change, list.Name, func(list *inventory.List) error {
		if isAppliedAgain := slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool { return !e.Left }); isAppliedAgain {
			return nil
		}

		return a.RemoveInventory(ctx, list.Name)
	})
}

// KeepOrphaned accepts the orphaned objects of a NodeConfig, so that they remain on the host and are no longer
// reported. It is an agent's equivalent of keel node prune --keep.
func (a *Applier) KeepOrphaned(ctx context.Context, name string) error {
	list, err := a.inventoryOf(name)
	if list == nil {
		return err
	}

	return a.keepOrphaned(ctx, list, false)
}

// keepOrphaned removes from the inventory the entries that a NodeConfig no longer declared in its last run. Their
// objects remain on the host.
func (a *Applier) keepOrphaned(ctx context.Context, list *inventory.List, dryRun bool) error {
	inv := a.storedInventorySync(list.Name)
	next := &inventory.List{Name: list.Name, Owner: list.Owner}

	for _, e := range list.Entries {
		if !e.Left {
			next.Entries = append(next.Entries, e)
			continue
		}

		inv.note("keeping " + e.Label)

		if dryRun {
			continue
		}
		if err := inv.forget(ctx, e); err != nil {
			return err
		}
	}

	if dryRun {
		return nil
	}

	if len(next.Entries) == 0 && next.Owner.Source == "" {
		return a.inventory().Remove(ctx, FileName(list.Name))
	}

	return inv.save(ctx, next)
}
