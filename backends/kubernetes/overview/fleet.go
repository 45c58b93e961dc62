package overview

import (
	"cmp"
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/ui"
)

// fleet implements ui.Fleet. It builds the pages from one snapshot of the cluster's state.
type fleet struct {
	*clusterState
	shell

	members  []*member // sorted by name
	configs  []*config // sorted by status, worst first
	slots    map[string]v1alpha1.Slot
	overview ui.Page
}

// member is a Kubernetes Node together with its rollout state.
type member struct {
	*rollout.Node
	object *corev1.Node
}

func (m *member) ref() ui.Ref { return ui.Ref{Kind: nodeKind, Name: m.Name} }

// troubles returns the Node's conditions that currently report a problem, such as DiskPressure.
func (m *member) troubles() (conditions []corev1.NodeCondition) {
	for _, c := range m.object.Status.Conditions {
		if c.Status == corev1.ConditionTrue && isTrouble(c.Type) {
			conditions = append(conditions, c)
		}
	}

	return conditions
}

// config is a NodeConfig or a KataConfig.
type config struct {
	controller.ConfigSurvey
	kind     string
	agents   agents
	progress *v1alpha1.RolloutProgress // nil unless there is an unfinished rollout
}

func (c *config) ref() ui.Ref { return ui.Ref{Kind: c.kind, Name: c.Name} }

// argument returns the object's name in the form that kubectl and keel rollout accept, such as "nodeconfig/motd".
func (c *config) argument() string { return strings.ToLower(c.kind) + "/" + c.Name }

func (c *config) selects(m *member) bool { return c.Nodes[m.Name].Reason != "" }

func (c *config) status() ui.Cell {
	status := ui.Cell{Text: c.Ready.Reason}

	switch {
	case c.Stalled, c.BadSource:
		status.State = ui.Failed
	case c.Ready.Status != metav1.ConditionTrue:
		status.State = ui.Pending
	case c.Counts.Matched > 0: // a selector that matches nothing may have a typo, so it is not shown as OK
		status.State = ui.OK
	}

	return status
}

func newFleet(state *clusterState, flags shell) *fleet {
	f := &fleet{clusterState: state, shell: flags, slots: map[string]v1alpha1.Slot{}}

	for i, n := range rollout.Join(state.nodes, state.nodeStates) {
		f.members = append(f.members, &member{Node: n, object: &state.nodes[i]})
	}

	for _, slot := range state.policy.Status.Slots {
		f.slots[slot.Node] = slot
	}

	f.addConfigs(v1alpha1.Kind, state.nodeConfigs, state.nodeAgents)
	f.addConfigs(v1alpha1.KataConfigKind, state.kataConfigs, state.kataAgents)

	slices.SortFunc(f.members, func(a, b *member) int { return cmp.Compare(a.Name, b.Name) })

	// This is also the order of the grid's columns. Most of them may be off screen, so the worst come first.
	slices.SortStableFunc(f.configs, func(a, b *config) int {
		return cmp.Or(cmp.Compare(b.status().State, a.status().State), cmp.Compare(a.Name, b.Name))
	})

	f.overview = f.newOverview()

	return f
}

func (f *fleet) addConfigs(kind string, surveys []controller.ConfigSurvey, agents agents) {
	for _, survey := range surveys {
		f.configs = append(f.configs, &config{
			ConfigSurvey: survey,
			kind:         kind,
			agents:       agents,
			progress:     rollout.Progress(&f.policy, survey.Subject),
		})
	}
}

// Overview implements ui.Fleet.
func (f *fleet) Overview() ui.Page { return f.overview }

// Outage implements ui.Fleet.
func (f *fleet) Outage() ui.Remedy {
	return f.remedy("Check the API server", "kubectl", "get", "--raw", "/readyz?verbose")
}

// Page implements ui.Fleet.
func (f *fleet) Page(_ context.Context, object ui.Ref) (ui.Page, bool) {
	if i := slices.IndexFunc(f.members, func(m *member) bool { return m.ref() == object }); i >= 0 {
		return f.nodePage(f.members[i]), true
	}

	if i := slices.IndexFunc(f.configs, func(c *config) bool { return c.ref() == object }); i >= 0 {
		return f.configPage(f.configs[i]), true
	}

	return ui.Page{}, false
}

func (f *fleet) newOverview() ui.Page {
	page := ui.Page{
		Problems: slices.Concat(f.problems(f.members, f.configs), f.pruningProblems(), f.permissionProblems()),
		Tables:   []ui.Table{f.configTable(v1alpha1.Kind)},
	}

	if len(f.kataConfigs) > 0 {
		page.Tables = append(page.Tables, f.configTable(v1alpha1.KataConfigKind))
	}

	page.Tables = append(page.Tables, f.nodeTable())

	return page
}

func (f *fleet) configTable(kind string) ui.Table {
	t := ui.Table{Title: kind + "s", Columns: []string{"Name", "Status", "Up to date", "Message"}}

	for _, c := range f.configs {
		if c.kind == kind {
			t.Add(ui.Link(kind, c.Name), c.status(), c.upToDate(), ui.Text(c.Ready.Message))
		}
	}

	return t
}

func (c *config) upToDate() ui.Cell { return ui.Progress(int(c.Counts.Ready), int(c.Counts.Matched)) }

func (f *fleet) nodeTable() ui.Table {
	t := ui.Table{Title: "Nodes", Columns: []string{"Name", "Status", "Agent"}}
	for _, c := range f.configs {
		t.Grid = append(t.Grid, c.ref())
	}

	for _, m := range f.members {
		cells := make([]ui.Cell, 0, len(t.Columns)+len(t.Grid))
		cells = append(cells, ui.Link(nodeKind, m.Name), f.nodeStatus(m), f.agentStatus(m))

		for _, c := range f.configs {
			result := c.Nodes[m.Name]
			cells = append(cells, ui.Cell{Text: result.Message, State: resultState(result)})
		}

		t.Rows = append(t.Rows, ui.Row{Cells: cells, Keywords: m.Labels.String()})
	}

	return t
}

func (f *fleet) nodeStatus(m *member) ui.Cell {
	slot, hasSlot := f.slots[m.Name]
	troubles := m.troubles()

	switch {
	case !m.Ready:
		return ui.Cell{Text: "NotReady", State: ui.Failed}
	case len(troubles) > 0:
		return ui.Cell{Text: string(troubles[0].Type), State: ui.Failed}
	case slot.Draining:
		return ui.Cell{Text: "Draining for " + slot.Spec.Leader(), State: ui.Pending}
	case hasSlot:
		return ui.Cell{Text: "Updating " + slot.Spec.Leader(), State: ui.Pending}
	case m.Starting:
		return ui.Cell{Text: "Starting", State: ui.Pending}
	case m.Cordoned:
		return ui.Cell{Text: "Cordoned", State: ui.Pending}
	}

	return ui.Cell{Text: "Ready", State: ui.OK}
}

// agentStatus describes the node agent. It describes the kata agent instead if the node needs that agent and it is in a
// worse state.
func (f *fleet) agentStatus(m *member) ui.Cell {
	status := f.nodeAgents.status(m.Name, f.needsNodeAgent(m))

	if kata := f.kataAgents.status(m.Name, true); f.needsKataAgent(m) && kata.State > status.State {
		kata.Text += " (kata)"
		return kata
	}

	return status
}

// needsNodeAgent reports whether a missing node agent on m should be shown as a problem. That is so
// if a NodeConfig selects the node. It is also so if the cluster has neither node agents nor
// KataConfigs, which suggests an incomplete installation.
func (f *fleet) needsNodeAgent(m *member) bool {
	selected := slices.ContainsFunc(f.configs, func(c *config) bool { return c.kind == v1alpha1.Kind && c.selects(m) })

	return selected || len(f.nodeAgents.pods)+len(f.kataConfigs) == 0
}

// needsKataAgent reports whether a missing kata agent on m should be shown as a problem. That is so
// if a KataConfig selects the node and is not yet applied there.
func (f *fleet) needsKataAgent(m *member) bool {
	// A node that already has the drop-in needs none of Keel's Pods, because 5-Spot's agent may be
	// serving it.
	return slices.ContainsFunc(f.configs, func(c *config) bool {
		return c.kind == v1alpha1.KataConfigKind && c.selects(m) && c.Nodes[m.Name].Reason != v1alpha1.ReasonApplied
	})
}

func resultState(r controller.NodeSurvey) ui.State {
	switch r.Reason {
	case "": // not selected
		return 0
	case v1alpha1.ReasonApplied:
		return ui.OK
	case v1alpha1.ReasonFailed:
		return ui.Failed
	default:
		return ui.Pending
	}
}
