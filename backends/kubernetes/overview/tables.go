package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/ui"
)

func tables(
	configs []controller.ConfigSurvey,
	nodes []corev1.Node,
	agents agents,
	policy *v1alpha1.RolloutPolicy,
) []ui.Table {
	// This is also the order of the grid's columns, most of which may be off screen.
	slices.SortFunc(configs, func(a, b controller.ConfigSurvey) int {
		return cmp.Or(cmp.Compare(configState(b), configState(a)), cmp.Compare(a.Name, b.Name))
	})

	return []ui.Table{failureTable(configs), configTable(configs), nodeTable(configs, nodes, agents, policy)}
}

func configState(c controller.ConfigSurvey) ui.State {
	switch {
	case c.Stalled:
		return ui.Failed
	case c.Ready.Status != metav1.ConditionTrue:
		return ui.Pending
	case c.Counts.Matched == 0: // not green, because the selector may have a typo
		return 0
	}

	return ui.OK
}

// failureTable has one row for each cause, however many nodes share it.
func failureTable(configs []controller.ConfigSurvey) ui.Table {
	t := ui.Table{Title: "Failures", Columns: []string{"NodeConfig", "Nodes", "Cause"}}
	for _, c := range configs {
		byCause := map[string][]string{}
		for node, result := range c.Nodes {
			if result.Reason == v1alpha1.ReasonFailed {
				byCause[result.Message] = append(byCause[result.Message], node)
			}
		}

		for _, cause := range slices.Sorted(maps.Keys(byCause)) {
			nodes := byCause[cause]
			where := slices.Min(nodes)
			if len(nodes) > 1 {
				where += fmt.Sprintf(" and %d more", len(nodes)-1)
			}

			t.Rows = append(t.Rows, ui.Row{
				Cells:    []ui.Cell{{Text: c.Name}, {Text: where, State: ui.Failed}, {Text: cause}},
				Keywords: strings.Join(nodes, " "),
			})
		}
	}

	return t
}

func configTable(configs []controller.ConfigSurvey) ui.Table {
	t := ui.Table{Title: "NodeConfigs", Columns: []string{"Name", "Status", "Up to date", "Message"}}
	for _, c := range configs {
		progress := ui.Cell{
			Text: fmt.Sprintf("%d/%d", c.Counts.Ready, c.Counts.Matched),
			Bar:  &ui.Bar{Value: int64(c.Counts.Ready), Max: int64(c.Counts.Matched)},
		}

		cells := []ui.Cell{
			{Text: c.Name},
			{Text: c.Ready.Reason, State: configState(c)},
			progress,
			{Text: c.Ready.Message},
		}
		t.Rows = append(t.Rows, ui.Row{Cells: cells})
	}

	return t
}

func nodeTable(
	configs []controller.ConfigSurvey,
	nodes []corev1.Node,
	agents agents,
	policy *v1alpha1.RolloutPolicy,
) ui.Table {
	t := ui.Table{Title: "Nodes", Columns: []string{"Name", "Status", "Agent"}, GridFrom: 3}
	for _, c := range configs {
		t.Columns = append(t.Columns, c.Name)
	}

	slots := map[string]v1alpha1.Slot{}
	for _, slot := range policy.Status.Slots {
		slots[slot.Node] = slot
	}

	for i := range nodes {
		n := rollout.NewNode(&nodes[i])
		selected := slices.ContainsFunc(configs, func(c controller.ConfigSurvey) bool {
			return c.Nodes[n.Name].Reason != ""
		})

		cells := make([]ui.Cell, 0, len(t.Columns))
		cells = append(cells, ui.Cell{Text: n.Name}, nodeStatus(n, slots[n.Name]), agents.status(n.Name, selected))
		for _, c := range configs {
			cells = append(cells, resultCell(c.Nodes[n.Name]))
		}

		t.Rows = append(t.Rows, ui.Row{Cells: cells, Keywords: n.Labels.String()})
	}

	slices.SortFunc(t.Rows, func(a, b ui.Row) int { return cmp.Compare(a.Cells[0].Text, b.Cells[0].Text) })
	return t
}

func nodeStatus(n *rollout.Node, slot v1alpha1.Slot) ui.Cell {
	switch {
	case !n.Ready:
		return ui.Cell{Text: "NotReady", State: ui.Failed}
	case slot.Draining:
		return ui.Cell{Text: "Draining for " + slot.Grant.NodeConfig, State: ui.Pending}
	case slot.Node != "":
		return ui.Cell{Text: "Updating " + slot.Grant.NodeConfig, State: ui.Pending}
	case n.Cordoned:
		return ui.Cell{Text: "Cordoned", State: ui.Pending}
	}

	return ui.Cell{Text: "Ready", State: ui.OK}
}

func resultCell(r controller.NodeSurvey) ui.Cell {
	switch r.Reason {
	case "": // not selected
		return ui.Cell{}
	case v1alpha1.ReasonApplied:
		return ui.Cell{Text: r.Message, State: ui.OK}
	case v1alpha1.ReasonFailed:
		return ui.Cell{Text: r.Message, State: ui.Failed}
	default:
		return ui.Cell{Text: r.Message, State: ui.Pending}
	}
}
