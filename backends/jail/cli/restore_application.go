package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/compose"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// An applicationRestore restores all volumes of an application that have backups. Without --replace it leaves existing
// volumes unchanged, so the command can be repeated after a failure.
type applicationRestore struct {
	settings *restoreSettings
	env      plugin.Env

	from     string // the application that was backed up
	to       string
	existing map[string]jailapi.Volume
}

func restoreApplication(ctx context.Context, env plugin.Env, s *restoreSettings) error {
	a := applicationRestore{
		settings: s,
		env:      env,
		from:     cmp.Or(s.From, env.Args[0]),
		to:       env.Args[0],
		existing: map[string]jailapi.Volume{},
	}

	volumes, err := client.Fetch[[]jailapi.Volume](ctx, s.WithoutNode(), jailapi.GetVolumes, "", nil)
	if err != nil {
		return err
	}

	for _, volume := range volumes {
		a.existing[volume.Name] = volume
	}

	backups, err := a.choose(ctx, env.Args[1:])
	if err != nil {
		return err
	}

	planned, err := a.plan(ctx, backups)
	if err != nil {
		return err
	}

	if len(planned) == 0 {
		return report.Conflictf("nothing was restored, because all volumes of application %s exist already: "+
			"to overwrite them, add --replace", a.to)
	}

	return a.restore(ctx, planned)
}

// choose selects the backup to restore for each volume of the application. The caller passes the backup IDs that the
// user has named, if any.
func (a applicationRestore) choose(ctx context.Context, ids []string) ([]jailapi.Backup, error) {
	byVolume, err := a.settings.allBackups(ctx)
	if err != nil {
		return nil, err
	}

	var wanted []backup.Volume

	for _, name := range slices.Sorted(maps.Keys(byVolume)) {
		backups := byVolume[name]

		last := backups[len(backups)-1]
		if last.Application != a.from {
			continue
		}

		volume := backup.Volume{Name: name, Schedule: last.Schedule}

		// If the volume exists here, its identity distinguishes its own backups from those of a copy with the same
		// name, as made for a restore drill. That does not work if the existing volume is itself such a copy.
		here := a.existing[name].VolumeIdentity
		isOriginal := a.existing[name].Origin == ""

		if isOriginal && slices.ContainsFunc(backups, func(b jailapi.Backup) bool { return b.Series == here.ID }) {
			volume.Identity = here
		}

		wanted = append(wanted, volume)
	}

	if len(wanted) == 0 {
		return nil, fmt.Errorf("the repository has no volume of application %q: "+
			"keel volume backups lists the volumes in the repository", a.from)
	}

	return backup.Select(wanted, byVolume, ids)
}

// plan returns the backups to restore, keyed by the name of the volume into which each is restored.
func (a applicationRestore) plan(ctx context.Context, backups []jailapi.Backup) (map[string]jailapi.Backup, error) {
	planned := map[string]jailapi.Backup{}

	for _, chosen := range backups {
		name, err := a.destinationOf(chosen)
		if err != nil {
			return nil, err
		}

		volume, exists := a.existing[name]
		isSame := volume.ID == chosen.Series && volume.Epoch >= chosen.Epoch
		isCopy := volume.Origin == chosen.Series && !a.settings.TakeOver

		switch {
		case !exists, a.settings.Replace, !a.isAvailable(ctx, volume):
			planned[name] = chosen
		case (isSame || isCopy) && volume.Unloaded != "" && chosen.Library:
			planned[name] = chosen
		case (isSame || isCopy) && volume.Problem == "":
			_, _ = fmt.Fprintf(a.env.Out, "%s already exists and was not restored; to overwrite it, add --replace\n", name)
		default:
			return nil, &report.ExitError{Code: report.ExitConflict, Err: backup.NameInUse(name, chosen)}
		}
	}

	return planned, nil
}

// destinationOf returns the name that a backed-up volume has in the restored application.
func (a applicationRestore) destinationOf(b jailapi.Backup) (string, error) {
	if a.from == a.to {
		return b.Volume, nil
	}

	name, follows := compose.Rename(b.Volume, a.from, a.to)

	// A Jail or a Service that belongs to no Compose project is treated as an application of its own.
	jail, _, _ := strings.Cut(b.Schedule, "/")
	if service, _, _ := apijail.SplitReplicaName(jail); jail == a.from || service == a.from {
		name, follows = strings.CutPrefix(b.Volume, a.from+"-")
		name = a.to + "-" + name
	}

	if b.Directory {
		return "", report.Usage(fmt.Sprintf("volume %q is a directory, so its copy needs another: copy the project without "+
			"its data, and run keel compose up there. Then restore each of the new volumes that keel get volumes lists, "+
			"with keel volume restore NEW --from OLD --replace --yes", b.Volume))
	}

	if !follows {
		return "", report.Usage(fmt.Sprintf("cannot derive a name in the new application for volume %q: "+
			"restore each volume with keel volume restore NEW --from OLD", b.Volume))
	}

	return name, nil
}

// isAvailable reports whether a listed volume has data on a host that is not known to be lost.
func (a applicationRestore) isAvailable(ctx context.Context, volume jailapi.Volume) bool {
	if volume.Node == "" {
		return true
	}

	// If this request fails, the volume is treated as unavailable. The restore is then attempted, and the control plane
	// decides whether to allow it.
	node, _ := client.Fetch[clusterapi.Node](ctx, a.settings.WithoutNode(), jailapi.GetNode, volume.Node, nil)

	return volume.ID != "" && !volume.Missing && node.Status == clusterapi.Alive
}

func (a applicationRestore) restore(ctx context.Context, planned map[string]jailapi.Backup) (failures error) {
	var replaced []string

	for _, name := range slices.Sorted(maps.Keys(planned)) {
		chosen, isLeft := planned[name]
		if !isLeft {
			continue
		}

		one := *a.settings
		one.From = chosen.Volume

		// Ignore --node for a volume that the cluster already lists. The jails that wait for that volume determine its
		// node.
		if a.existing[name].Node != "" {
			one.Node = ""
		}

		recovered, err := one.restoreBackup(ctx, a.env, name, chosen.ID)
		failures = errors.Join(failures, err)
		replaced = append(replaced, replacedIn(recovered)...)

		for _, cameAlong := range recovered.Volumes {
			delete(planned, cameAlong.Name)
		}
	}

	return errors.Join(failures, a.settings.awaitUsers(ctx, a.env, replaced))
}
