package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/ui"
)

func (f *fleet) nodePage(m *member) ui.Page {
	results := ui.Table{Title: "Configuration", Columns: resultColumns("Name")}
	var unfinished []*config

	for _, c := range f.configs {
		if !c.selects(m) {
			continue
		}

		results.Add(f.resultCells(c.ref(), c, m)...)

		// Once the node has applied a config, show that config's problems only if the current rollout changed this
		// node. A halt on other nodes does not otherwise concern it.
		isInvolved := c.progress != nil && m.Report(c.Subject).SlotID >= c.progress.FirstSlotID
		if c.Nodes[m.Name].Reason != v1alpha1.ReasonApplied || isInvolved {
			unfinished = append(unfinished, c)
		}
	}

	events := f.eventTable(func(e *corev1.Event) bool {
		isFromItsAgent := e.Source.Component == controller.NodeAgent && e.Source.Host == m.Name
		return isFromItsAgent || involved(e) == m.ref()
	})

	info := m.object.Status.NodeInfo

	return ui.Page{
		Status:   f.nodeStatus(m),
		Problems: f.problems([]*member{m}, unfinished),
		Facts: []ui.Fact{
			{Name: "Agent", Value: f.agentStatus(m)},
			{Name: "System", Value: ui.Text(join(info.OSImage, info.KubeletVersion, info.ContainerRuntimeVersion))},
			{Name: "Labels", Value: ui.Text(strings.ReplaceAll(m.Labels.String(), ",", ", "))},
		},
		Tables: []ui.Table{results, f.nodeRevisionTable(m), events},
	}
}

func (f *fleet) configPage(c *config) ui.Page {
	results := ui.Table{Title: "Nodes", Columns: resultColumns("Node")}
	var selected []*member
	var nodes []*rollout.Node

	for _, m := range f.members {
		if c.selects(m) {
			selected = append(selected, m)
			nodes = append(nodes, m.Node)
			results.Rows = append(results.Rows, ui.Row{Cells: f.resultCells(m.ref(), c, m), Keywords: m.Labels.String()})
		}
	}

	page := ui.Page{
		Status:   c.status(),
		Problems: f.problems(selected, []*config{c}),
		Facts: []ui.Fact{
			{Name: "Up to date", Value: c.upToDate()},
			{Name: "Message", Value: ui.Text(c.Ready.Message)},
			{Name: "Selects", Value: ui.Text(cmp.Or(rollout.Selector(c.Subject).String(), "all nodes"))},
			{Name: "Changes", Value: ui.Text(describeMode(c.Subject))},
		},
	}

	if rollout.Enabled(c.Subject) {
		timeline := rollout.NewTimeline(&f.policy, c.Subject, nodes)

		page.Facts = append(page.Facts, ui.Fact{Name: "Revision", Value: ui.Text(describeRevision(timeline))})
		page.Tables = []ui.Table{f.waveTable(c, timeline), revisionTable(rollout.History(c.Subject, nodes))}
	}

	events := f.eventTable(func(e *corev1.Event) bool { return e.InvolvedObject.UID == c.Subject.UID })
	page.Tables = append(page.Tables, results, events)

	return page
}

func describeMode(nc *v1alpha1.NodeConfig) string {
	switch {
	case nc.Spec.Mode == v1alpha1.ModeAudit:
		return "none, because spec.mode is Audit"
	case nc.Spec.Rollout == nil:
		return "all nodes at once, and without revisions, because spec.rollout is not set"
	case nc.Spec.Rollout.Disruption.Drains():
		return "in waves, draining each node first"
	}

	return "in waves"
}

func resultColumns(first string) []string {
	return []string{first, "Status", "Revision", "Reported", "What differs, or why it waits"}
}

// resultCells returns the table row that describes the result of a config on a node. The first cell links to the named
// object, which is either that config or that node.
func (f *fleet) resultCells(name ui.Ref, c *config, m *member) []ui.Cell {
	result := c.Nodes[m.Name]
	report := m.Report(c.Subject)

	status := ui.Cell{Text: string(result.Reason), State: resultState(result)}
	details := ui.Text(result.Message)

	isCurrent := rollout.Enabled(c.Subject) && report.ObservedGeneration == c.Subject.Generation

	switch {
	case result.Reason == v1alpha1.ReasonApplied:
		details = ui.Text("nothing")
	case result.Reason == v1alpha1.ReasonFailed:
		status.Text = string(cmp.Or(result.Reported, result.Reason))
	case isCurrent && report.Phase == v1alpha1.PhaseUpdating:
		status.Text = string(report.Phase)
		details = ui.Text("the node is applying, checking or undoing revision " + report.UpdateRevision)
	case isCurrent && report.Phase == v1alpha1.PhaseWaiting:
		status.Text = string(report.Phase)
		details = ui.Cell{Text: f.whyWaiting(c, m), Lines: report.Plan}

		if len(report.Plan) > 0 {
			details.Text += ". Planned steps:"
		}
	}

	return []ui.Cell{
		ui.Link(name.Kind, name.Name),
		status,
		ui.Text(report.CurrentRevision),
		ui.Text(ui.Time(result.Time)),
		details,
	}
}

// whyWaiting explains why a node has not begun its update.
func (f *fleet) whyWaiting(c *config, m *member) string {
	slot, hasSlot := f.slots[m.Name]

	switch {
	case c.agents.down(m.Name):
		return "its agent has no ready Pod"
	case !f.controller.Running && !f.controller.Forbidden:
		return "no controller is running to give the node a slot"
	case c.progress == nil:
		return "the controller has not seen the revision yet"
	case hasSlot && !slot.Spec.Covers(c.Subject.Name):
		return "the node is busy with " + slot.Spec.Leader()
	case hasSlot:
		return "the node has an update slot (" + c.progress.Message + ")"
	case c.progress.State == v1alpha1.RolloutHalted:
		return "the rollout has halted"
	}

	for _, postponed := range c.progress.Postponed {
		if postponed.Node == m.Name {
			return "the node is postponed because " + postponed.Message
		}
	}

	if c.progress.State == v1alpha1.RolloutProgressing {
		return "other nodes are updated first (" + c.progress.Message + ")"
	}

	return c.progress.Message
}

func revisionTable(history []*rollout.RevisionSummary) ui.Table {
	t := ui.Table{
		Title:   "Revisions",
		Columns: []string{"Revision", "Generation", "First result", "Current on", "Awaited by", "Rolled back on"},
		Ordered: true,
	}

	for _, r := range slices.Backward(history) {
		t.Add(
			ui.Text(r.Revision),
			ui.Text(r.Generation),
			ui.Text(ui.Time(r.Time)),
			ui.Text(countNodes(len(r.Current))),
			ui.Text(countNodes(len(r.Waiting))),
			ui.Link(nodeKind, r.RolledBack...),
		)
	}

	return t
}

func (f *fleet) nodeRevisionTable(m *member) ui.Table {
	t := ui.Table{
		Title:   "Revisions",
		Columns: []string{"Time", "Of", "Revision", "Generation", "Result"},
		Ordered: true,
		Empty:   "None. Only rollouts have revisions.",
	}

	for _, c := range f.configs {
		for _, record := range slices.Backward(m.Report(c.Subject).History) {
			result := ui.Cell{Text: string(record.Phase), State: ui.Failed}
			if record.Phase == v1alpha1.PhaseUpdated {
				result.State = ui.OK
			}

			when := ui.Text(ui.Time(record.Time.Time))
			t.Add(when, ui.Link(c.kind, c.Name), ui.Text(record.Revision), ui.Text(record.Generation), result)
		}
	}

	sortNewestFirst(t.Rows)

	return t
}

// sortNewestFirst sorts rows by their first cell, which must hold a result of ui.Time.
func sortNewestFirst(rows []ui.Row) {
	slices.SortStableFunc(rows, func(a, b ui.Row) int { return cmp.Compare(b.Cells[0].Text, a.Cells[0].Text) })
}

func (f *fleet) eventTable(concerns func(*corev1.Event) bool) ui.Table {
	t := ui.Table{
		Title:   "Events",
		Columns: []string{"Time", "Object", "Reason", "Message"},
		Ordered: true,
		Empty:   "None. Kubernetes keeps them for an hour by default.",
	}

	if f.permissions.events != allowed {
		t.Empty = "Unknown: you may not list and watch the Events of the namespace default."
	}

	var events []*corev1.Event

	for i := range f.events {
		if e := &f.events[i]; concerns(e) {
			events = append(events, e)
		}
	}

	// The Event's name breaks ties, which keeps the order stable. It consists of the object's name and the creation
	// time.
	slices.SortFunc(events, func(a, b *corev1.Event) int {
		return cmp.Or(lastSeen(b).Compare(lastSeen(a)), cmp.Compare(b.Name, a.Name))
	})

	for _, e := range events {
		reason := ui.Text(e.Reason)
		if e.Type == corev1.EventTypeWarning {
			reason.State = ui.Warning
		}

		message := e.Message
		if e.Count > 1 {
			message += fmt.Sprintf(" (%d times)", e.Count)
		}

		t.Add(ui.Text(ui.Time(lastSeen(e))), ui.Cell{Links: []ui.Ref{involved(e)}}, reason, ui.Text(message))
	}

	return t
}

func involved(e *corev1.Event) ui.Ref {
	return ui.Ref{Kind: e.InvolvedObject.Kind, Name: e.InvolvedObject.Name}
}

// lastSeen returns when an Event last occurred. The core API and events.k8s.io record that in different fields.
func lastSeen(e *corev1.Event) time.Time {
	switch {
	case e.Series != nil:
		return e.Series.LastObservedTime.Time
	case !e.LastTimestamp.IsZero():
		return e.LastTimestamp.Time
	}

	return e.EventTime.Time
}

func countNodes(n int) string {
	if n == 1 {
		return "1 node"
	}

	return fmt.Sprintf("%d nodes", n)
}

// join joins the non-empty parts with commas.
func join(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
}
