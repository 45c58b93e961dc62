package overview

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/ui"
)

// eventTable lists the events of the objects that a filter accepts, newest first. For an event about the whole cluster,
// the filter receives the zero Ref.
func (pg *pages) eventTable(concerns func(ui.Ref) bool) ui.Table {
	t := ui.Table{Title: "Events", Columns: []string{"Time", "Object", "Reason", "Message"}, Ordered: true}

	for _, e := range slices.Backward(pg.fleet.events) {
		object := objectOf(e)
		if !concerns(object) {
			continue
		}

		name := ui.Text(e.Object)
		if object.Kind != "" {
			name = ui.Link(object.Kind, object.Name)
		}

		t.Add(ui.Text(ui.Time(e.Time)), name, ui.Text(e.Reason), ui.Text(e.Message))
	}

	return t
}

func objectOf(e clusterapi.Event) ui.Ref {
	prefix, name, _ := strings.Cut(e.Object, "/")

	for _, kind := range Kinds() {
		if strings.EqualFold(kind, prefix) {
			return ui.Ref{Kind: kind, Name: name}
		}
	}

	return ui.Ref{}
}

// withEvents appends a table with the events of the given objects to tables. On a single host, which records no events,
// it returns tables unchanged.
func (pg *pages) withEvents(tables []ui.Table, objects ...ui.Ref) []ui.Table {
	if !pg.fleet.IsCluster {
		return tables
	}

	return append(tables, pg.eventTable(func(object ui.Ref) bool { return slices.Contains(objects, object) }))
}

func (d diagnosis) addStoreBackupProblem(ps *ui.Problems) {
	failure := clusterapi.StoreBackupState(d.fleet.events)
	if failure.Reason != clusterapi.StoreBackupFailed {
		return
	}

	ps.Add(ui.Problem{
		State: ui.Failed,
		Title: "Cluster backup failing",
		Cause: "At " + ui.Time(failure.Time) + ": " + failure.Message,
		Remedies: []ui.Remedy{d.fleet.keel("Fix the cause, then check for the event "+clusterapi.StoreBackupWorks,
			"get", "events")},
	})
}
