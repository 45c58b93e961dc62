package hoststatus

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/running"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/ui"
)

// services adds the crashed services of NodeConfigs, and those that ran before an upgrade.
// A service that somebody has stopped is only drift.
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

	causes := s.patchedServices()
	for unit, names := range owners {
		causes[unit] = "It belongs to the NodeConfig " + names[0] + "."
	}

	if len(causes) == 0 {
		return nil
	}

	crashed, err := running.Host{Run: s.env.Run, Files: &s.tree.View}.Crashed(ctx, slices.Sorted(maps.Keys(causes)))

	for _, unit := range crashed {
		s.add(ui.Failed, "Service "+unit+" has failed", causes[unit],
			ui.Remedy{Purpose: "Read its log", Command: ui.Shell("journalctl", "-e", "-u", unit)},
			ui.Remedy{Purpose: "Start it again", Command: ui.Shell("systemctl", "restart", unit)})
	}

	return err
}

// patchedServices returns a sentence for each service that ran before one of the latest changes of packages. An update
// may break a service only after the watch, as at the next boot.
func (s *survey) patchedServices() map[string]string {
	const maxChanges = 31 // a month of nights

	store := history.Open(s.tree)
	causes := map[string]string{}
	newest := store.Newest()

	for number := newest; number > max(0, newest-maxChanges); number-- {
		e, err := store.Load(number)
		if err != nil || slices.ContainsFunc(e.Documents, func(d *history.Document) bool { return d.Result != history.Applied }) {
			continue // survey.changes reports both
		}

		records, _ := store.Records(number) // after an error, use the readable records

		before := host.BaselineOf(records)
		if before == nil {
			continue
		}

		for _, service := range before.Services {
			if causes[service.Unit] == "" && !service.Flaps {
				causes[service.Unit] = fmt.Sprintf("It ran before change %d, which has updated packages; keel undo %[1]d takes them back.", number)
			}
		}
	}

	return causes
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
