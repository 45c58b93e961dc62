package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type recoverSettings struct {
	repositorySettings
	Application bool     `flag:"application" usage:"NAME is an application: recover all its volumes that are missing"`
	StartEmpty  []string `flag:"start-empty" usage:"in a cluster: volume whose data is discarded, because it has no backup"`
	Yes         bool     `flag:"yes" usage:"confirm the loss of data; what was written after the backup is missing"`
}

func recoverCommand() plugin.Command {
	return plugin.Command{
		Name:    "volume recover",
		Args:    "NAME [BACKUP...]",
		Summary: "bring back a lost volume from its backup",
		Long: `Create a volume from its latest backup, or from the one with the given ID, before
any jail starts on it.

In a cluster, first declare the volume's node lost. The other volumes of its
jails are recovered too, and the jails then start on the new node.

On a new host or in a new cluster, a jail whose volume has backups waits for
this command. To recover before that, name the repository with --secret or
--from-env.`,
		Example: "  keel volume recover db-0-data --yes\n" +
			"  keel volume recover shop --application --from-env --yes",
		Settings: func() any {
			return &recoverSettings{repositorySettings: repositorySettings{Client: defaultClient()}}
		},
		Complete: completeVolumes,
		Run:      recoverVolume,
	}
}

func recoverVolume(ctx context.Context, env plugin.Env, settings any) error {
	s := settings.(*recoverSettings)

	switch {
	case len(env.Args) == 0:
		return usage("name a volume, and optionally one of its backups")
	case s.Application && len(s.StartEmpty) > 0:
		return usage("--start-empty is for one volume: use keel volume promote --empty for the others")
	case s.Context == "" && !s.Application && (len(env.Args) > 2 || len(s.StartEmpty) > 0):
		return usage("on a host, recover one volume at a time, from one backup")
	case !s.Yes:
		return usage(fmt.Sprintf("%s would lack what was written after its backup: confirm with --yes", env.Args[0]))
	}

	if s.Application {
		return s.recoverApplication(ctx, env)
	}

	recovered, err := s.recoverOne(ctx, env, env.Args[0], env.Args[1:])
	if err != nil {
		return err
	}

	return s.awaitRecovered(ctx, env, recovered)
}

func (s *recoverSettings) recoverOne(ctx context.Context, env plugin.Env, volume string, ids []string) (jailapi.Recovered, error) {
	query := url.Values{"backup": ids, "startEmpty": s.StartEmpty}

	recovered, err := useRepository[jailapi.Recovered](ctx, &s.repositorySettings, jailapi.RecoverVolume, volume, query)
	if err == nil {
		printRecovered(env.Out, recovered)
	}

	return recovered, err
}

// recoverApplication replaces nothing, so it can be repeated after a failure.
func (s *recoverSettings) recoverApplication(ctx context.Context, env plugin.Env) error {
	backups, err := s.chooseForApplication(ctx, env.Args[0], env.Args[1:])
	if err != nil {
		return err
	}

	anyNode := *s
	anyNode.Node = ""

	done := map[string]jailapi.VolumeIdentity{}

	var errs []error

	for _, backup := range backups {
		if _, cameAlong := done[backup.Volume]; cameAlong {
			continue
		}

		existing, err := fetch[jailapi.Volume](ctx, &anyNode.Client, jailapi.GetVolume, backup.Volume, nil)
		if err != nil && exitCode(err) != report.ExitNotFound {
			return err
		}

		if err == nil && anyNode.isAvailable(ctx, existing) {
			errs = append(errs, reportExisting(env, existing, backup))
			continue
		}

		// The jails that wait for a volume decide on its node.
		destination := s
		if existing.Node != "" {
			destination = &anyNode
		}

		recovered, err := destination.recoverOne(ctx, env, backup.Volume, []string{backup.ID})
		maps.Copy(done, recovered.Identities)

		errs = append(errs, err)
	}

	return errors.Join(errs...)
}

// isAvailable reports whether a listed volume has data on a host that is not known to be lost.
func (s *recoverSettings) isAvailable(ctx context.Context, volume jailapi.Volume) bool {
	if volume.Node == "" {
		return true
	}

	node, _ := fetch[clusterapi.Node](ctx, &s.Client, jailapi.GetNode, volume.Node, nil) // the control plane then decides

	return volume.ID != "" && !volume.Missing && node.Status == clusterapi.Alive
}

func reportExisting(env plugin.Env, volume jailapi.Volume, backup jailapi.Backup) error {
	if volume.ID != backup.Series || volume.Epoch < backup.Epoch || volume.Problem != "" {
		return fmt.Errorf("volume %s exists with other data than its backups: replace that with keel volume restore %[1]s %s --from-backup",
			volume.Name, backup.ID)
	}

	_, err := fmt.Fprintf(env.Out, "%s is there already\n", volume.Name)

	return err
}

func (s *recoverSettings) awaitRecovered(ctx context.Context, env plugin.Env, recovered jailapi.Recovered) error {
	for _, jail := range recovered.Jails {
		if err := s.awaitRecoveredJail(ctx, env, jail, recovered.Node); err != nil {
			return fmt.Errorf("the data is on %s, but jail %s is not ready: %w", recovered.Node, jail, err)
		}

		_, _ = fmt.Fprintf(env.Out, "jail %s is ready on %s\n", jail, recovered.Node)
	}

	return nil
}

func printRecovered(out io.Writer, recovered jailapi.Recovered) {
	for _, backup := range recovered.Backups {
		words := []string{"recovered", backup.Volume}
		if recovered.Node != "" {
			words = append(words, "on", recovered.Node)
		}

		text := fmt.Sprintf("%s from backup %s, of %s",
			strings.Join(words, " "), backup.ID, backup.Created.Format(time.RFC3339))

		if backup.Dump && len(recovered.Jails) == 0 {
			text += "; the dump is loaded when its jail starts"
		}

		if kept := recovered.Kept[backup.Volume]; kept != "" {
			text += "; an earlier copy is in snapshot " + kept
		}

		_, _ = fmt.Fprintln(out, text)
	}
}

// awaitRecoveredJail waits until a jail works on its new node, or has done its work.
func (c *Client) awaitRecoveredJail(ctx context.Context, env plugin.Env, name, node string) error {
	anyNode := *c
	anyNode.Node = ""

	return anyNode.poll(ctx, env, "jail/"+name, func(ctx context.Context) (string, bool, error) {
		status, err := fetch[jailapi.JailStatus](ctx, &anyNode, jailapi.GetJail, name, nil)

		state := cmp.Or(status.Message, string(status.Phase))
		works := status.Ready || status.HasSucceeded()

		return state, status.Node == node && works, err
	})
}
