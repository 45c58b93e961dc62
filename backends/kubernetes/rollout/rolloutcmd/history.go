package rolloutcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type historySettings struct {
	kubeclient.Flags
	Output string `flag:"output" short:"o" enum:"text|json" usage:"output format"`
}

// revisionSummary is what the nodes remember of one revision.
type revisionSummary struct {
	Revision   string `json:"revision"`
	Generation int64  `json:"generation"`
	// Time is when the first node reached an outcome for it. It is zero if none has yet.
	Time time.Time `json:"time,omitzero"`
	// The nodes that enforce it, that wait for it, and on which it has failed or was undone.
	Current    []string `json:"current"`
	Waiting    []string `json:"waiting"`
	RolledBack []string `json:"rolledBack"`
}

func (k kind) historyAction() plugin.RolloutAction {
	return plugin.RolloutAction{
		Long: `In a Kubernetes cluster, the list comes from the nodes. Each remembers its last
five revisions. The columns count the nodes that enforce a revision, that wait
for it, and on which it failed or was undone; -o json names them.`,
		Example:  k.examples("history", "-o json"),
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

			return writeHistory(env.Out, summarizeHistory(nc, nodes), flags.Output)
		},
	}
}

// summarizeHistory returns the revisions that any node knows, oldest first.
func summarizeHistory(nc *v1alpha1.NodeConfig, nodes []*rollout.Node) []*revisionSummary {
	byID := map[string]*revisionSummary{}

	find := func(id string, generation int64) *revisionSummary {
		if byID[id] == nil {
			byID[id] = &revisionSummary{Revision: id, Current: []string{}, Waiting: []string{}, RolledBack: []string{}}
		}

		byID[id].Generation = max(byID[id].Generation, generation)

		return byID[id]
	}

	for _, n := range nodes {
		r := n.Report(nc)

		for _, record := range r.History {
			summary := find(record.Revision, record.Generation)

			if summary.Time.IsZero() || record.Time.Time.Before(summary.Time) {
				summary.Time = record.Time.UTC()
			}
			if record.Phase != v1alpha1.PhaseUpdated {
				summary.RolledBack = append(summary.RolledBack, n.Name)
			}
		}

		if r.CurrentRevision != "" {
			summary := find(r.CurrentRevision, 0)
			summary.Current = append(summary.Current, n.Name)
		}

		if r.Phase == v1alpha1.PhaseWaiting || r.Phase == v1alpha1.PhaseUpdating {
			summary := find(r.UpdateRevision, r.ObservedGeneration)
			summary.Waiting = append(summary.Waiting, n.Name)
		}
	}

	untried := func(s *revisionSummary) int {
		if s.Time.IsZero() {
			return 1
		}

		return 0
	}

	return slices.SortedFunc(maps.Values(byID), func(a, b *revisionSummary) int {
		return cmp.Or(
			cmp.Compare(a.Generation, b.Generation),
			cmp.Compare(untried(a), untried(b)),
			a.Time.Compare(b.Time),
			cmp.Compare(a.Revision, b.Revision),
		)
	})
}

func writeHistory(out io.Writer, history []*revisionSummary, format string) error {
	if format == "json" {
		return report.WriteJSON(out, map[string]any{"revisions": append([]*revisionSummary{}, history...)})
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
