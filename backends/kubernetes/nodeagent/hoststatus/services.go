package hoststatus

import (
	"context"
	"maps"
	"path"
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/running"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/ui"
)

// services adds the services of NodeConfigs that have crashed. A service that somebody has stopped is only drift.
func (s *survey) services(ctx context.Context) error {
	if path.Clean(s.env.Root) != "/" || !transaction.Booted(&s.tree.View) {
		return nil
	}

	owners, err := nodeconfig.DeclaredUnits(s.tree)

	// A change that has failed explains its services itself, and one that is running may be about to repair them.
	maps.DeleteFunc(owners, func(_ string, names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return s.failures[name] != "" || s.running[name] })
	})

	if err != nil {
		return err
	}

	s.nightlyUpgrade(ctx)

	if len(owners) == 0 {
		return nil
	}

	crashed, err := running.Host{Run: s.env.Run, Files: &s.tree.View}.Crashed(ctx, slices.Sorted(maps.Keys(owners)))

	for _, unit := range crashed {
		s.add(ui.Failed, "Service "+unit+" has failed", "It belongs to the NodeConfig "+owners[unit][0]+".",
			ui.Remedy{Purpose: "Read its log", Command: ui.Shell("journalctl", "-e", "-u", unit)},
			ui.Remedy{Purpose: "Start it again", Command: ui.Shell("systemctl", "restart", unit)})
	}

	return err
}

// nightlyUpgrade reports a failed run of keel-upgrade.timer. The history does not show an unreadable document, and a
// rollback only until the next update is installed.
func (s *survey) nightlyUpgrade(ctx context.Context) {
	const unit = "keel-upgrade.service"

	if state, err := command.Systemd(s.env.Run).State(ctx, unit); err == nil && state.ActiveState == "failed" {
		s.add(ui.Warning, "The nightly upgrade has failed", "Some updates are not installed.",
			ui.Remedy{Purpose: "Read its log", Command: ui.Shell("journalctl", "-e", "-u", unit)},
			ui.Remedy{Purpose: "Remove the cause or hold the package, and run it again", Command: ui.Shell("systemctl", "start", unit)})
	}
}
