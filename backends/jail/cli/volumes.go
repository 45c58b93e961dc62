package cli

import (
	"context"
	"fmt"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type removeVolumeSettings struct {
	Client
	Yes bool `flag:"yes" usage:"confirm the loss of data; everything in the volume is destroyed"`

	Snapshot string `flag:"snapshot" usage:"name of a snapshot of the volume"`
}

func volumeCommands() []plugin.Command {
	return []plugin.Command{{
		Name:     "volume list",
		Summary:  "list volumes and the jails that use them",
		Example:  "  keel volume list\n  keel get volumes -o json",
		Settings: kindSettings,
		Run:      printTable(getVolumes),
	}, {
		Name:    "volume rm",
		Args:    "NAME",
		Summary: "destroy a volume and its data",
		Long: `Destroy a volume of jails with its data and its snapshots. Deleting a jail keeps
its volumes, so that the next jail of that name has them.

With --snapshot, destroy only that snapshot, for all volumes that it has.`,
		Example: "  keel volume rm web-data --yes\n  keel volume rm web-data --snapshot 20261226-170102-manual --yes",
		Settings: func() any {
			return &removeVolumeSettings{Client: defaultClient()}
		},
		Complete: completeVolumes,
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			return removeVolume(ctx, env, s.(*removeVolumeSettings))
		},
	}, {
		Name:     "delete-volume", // as in keelctl
		Hidden:   true,
		Args:     "NAME",
		Summary:  "destroy a volume and its data, as keel volume rm --yes does",
		Example:  "  keel delete-volume web-data",
		Settings: func() any { return new(defaultClient()) },
		Complete: completeVolumes,
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			return removeVolume(ctx, env, &removeVolumeSettings{Client: *s.(*Client), Yes: true})
		},
	}}
}

func removeVolume(ctx context.Context, env plugin.Env, s *removeVolumeSettings) error {
	if len(env.Args) != 1 {
		return usage("name one volume, as keel volume list prints them")
	}

	if s.Snapshot != "" {
		return removeSnapshot(ctx, env, s)
	}

	name := env.Args[0]
	if !s.Yes {
		return usage(fmt.Sprintf("the data of volume %s would be lost: confirm with --yes", name))
	}

	if _, err := s.call(ctx, jailapi.DeleteVolume, name, nil); err != nil {
		return err
	}

	results := report.Results{Out: env.Out, Deleting: true}
	results.Add(drift.Result{Target: "volume/" + name, Changed: true})

	return nil
}
