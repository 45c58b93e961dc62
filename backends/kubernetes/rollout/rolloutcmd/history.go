package rolloutcmd

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type historySettings struct {
	kubeclient.Flags
	Output string `flag:"output" short:"o" enum:"text|json" usage:"output format"`
}

func (k kind) historyAction() plugin.RolloutAction {
	return plugin.RolloutAction{
		Long: `In a Kubernetes cluster, the list comes from the nodes, and each node remembers
its last five revisions. For each revision, the columns show how many nodes
enforce it, how many are waiting for it, and on how many it failed or was
undone. Use -o json to see the names of those nodes.`,
		Example: k.examples(`  # With a kubeconfig, list the revisions of {object}
  keel rollout history {argument}

  # Print the same revisions as JSON, with the names of the nodes
  keel rollout history {argument} -o json`),
		Settings: func() any { return &historySettings{Output: "text"} },
		Run: func(ctx context.Context, env plugin.Env, name string, settings any) error {
			flags := settings.(*historySettings)

			s, err := k.connect(env, name, flags.Flags)
			if err != nil {
				return err
			}

			nc, err := s.withRollout(ctx)
			if err != nil {
				return err
			}

			nodes, err := s.selectedNodes(ctx, nc)
			if err != nil {
				return err
			}

			return writeHistory(env.Out, rollout.History(nc, nodes), flags.Output)
		},
	}
}

func writeHistory(out io.Writer, history []*rollout.RevisionSummary, format string) error {
	if format == "json" {
		return report.WriteJSON(out, map[string]any{"revisions": append([]*rollout.RevisionSummary{}, history...)})
	}

	if len(history) == 0 {
		_, err := fmt.Fprintln(out, "no node has reported a revision")
		return err
	}

	rows := [][]string{{"REVISION", "GENERATION", "TIME", "CURRENT", "WAITING", "ROLLED-BACK"}}

	for _, s := range history {
		when := "-"
		if !s.Time.IsZero() {
			when = s.Time.Format(time.RFC3339)
		}

		rows = append(rows, []string{
			document.Printable(s.Revision),
			strconv.FormatInt(s.Generation, 10),
			when,
			strconv.Itoa(len(s.Current)),
			strconv.Itoa(len(s.Waiting)),
			strconv.Itoa(len(s.RolledBack)),
		})
	}

	return report.WriteTable(out, rows)
}
