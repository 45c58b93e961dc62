package client

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/plugin"
)

type repositorySettings struct {
	Settings
	Secret string `flag:"secret" usage:"Secret of the repository, if no jail declares the volume's backup"`
}

type recoverSettings struct {
	repositorySettings
	StartEmpty []string `flag:"start-empty" usage:"in a cluster: volume whose data is given up, because it has no backup"`
	Yes        bool     `flag:"yes" usage:"confirm the loss of data; what was written after the backup is missing"`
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

On a new host or in a new cluster, apply the Secret of the repository and name
it with --secret. Apply the jail afterwards.`,
		Example: "  keel volume recover db-0-data --yes\n" +
			"  keel volume recover postgres-data --secret backups --yes",
		Settings: func() any {
			return &recoverSettings{repositorySettings: repositorySettings{Settings: settings()}}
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
	case s.Context == "" && (len(env.Args) > 2 || len(s.StartEmpty) > 0):
		return usage("on a host, recover one volume at a time, from one backup")
	case !s.Yes:
		return usage(fmt.Sprintf("%s would lack what was written after its backup: confirm with --yes", env.Args[0]))
	}

	query := url.Values{"secret": {s.Secret}, "backup": env.Args[1:], "startEmpty": s.StartEmpty}

	recovered, err := copyData[jailapi.Recovered](ctx, &s.Settings, jailapi.RecoverVolume, env.Args[0], query, nil)
	if err != nil {
		return err
	}

	printRecovered(env.Out, recovered)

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

		if kept := recovered.Kept[backup.Volume]; kept != "" {
			text += "; an earlier copy is in snapshot " + kept
		}

		_, _ = fmt.Fprintln(out, text)
	}
}

// awaitRecoveredJail waits until a jail works on its new node, or has done its work.
func (s *Settings) awaitRecoveredJail(ctx context.Context, env plugin.Env, name, node string) error {
	anyNode := *s
	anyNode.Node = ""

	return anyNode.poll(ctx, env, "jail/"+name, func(ctx context.Context) (string, bool, error) {
		status, err := fetch[jailapi.JailStatus](ctx, &anyNode, jailapi.GetJail, name, nil)

		state := cmp.Or(status.Message, string(status.Phase))
		works := status.Ready || status.HasSucceeded()

		return state, status.Node == node && works, err
	})
}
