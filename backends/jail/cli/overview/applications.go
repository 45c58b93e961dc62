package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/ui"
)

// membersOf returns the Jails and Services of an application.
func (f *fleet) membersOf(name string) application.Objects {
	return f.workloads.Where(func(o application.Object) bool { return o.Application() == name })
}

// findReleases fetches the record of the latest deployment (release) of each Compose application on a single host.
func (f *fleet) findReleases(ctx context.Context) {
	if f.IsCluster {
		return
	}

	f.releases = map[string]jailapi.Release{}

	for _, summary := range f.workloads.Summaries() {
		var release jailapi.Release

		// An application that was never updated has no release. After any other error, its jails still show a failure.
		if f.Get(ctx, jailapi.GetRelease, summary.Name, &release) == nil {
			f.releases[summary.Name] = release
		}
	}
}

// addReleaseProblem adds a warning if an unattended update of the named application was rolled back. The warning
// includes the command that restores the volumes to their state before the update.
func (d diagnosis) addReleaseProblem(ps *ui.Problems, name string) {
	release := d.fleet.releases[name]
	if release.State != jailapi.ReleaseRolledBack || len(release.Volumes) == 0 {
		return
	}

	ps.Add(ui.Problem{
		State:   ui.Warning,
		Title:   "Unattended update rolled back",
		Objects: []ui.Ref{{Kind: applicationKind, Name: name}},
		Cause:   "The update may have changed the data before it was rolled back: " + cmp.Or(release.Failure, "on request"),
		Remedies: []ui.Remedy{d.fleet.keel(
			"Only if the data is damaged, restore "+strings.Join(release.Volumes, ", ")+" without what was written since",
			"volume", "restore", release.Volumes[0], release.Snapshot, "--yes")},
	})
}

// addUpdateProblems adds a warning if the last unattended update of an application could not begin.
func (d diagnosis) addUpdateProblems(ps *ui.Problems, updates jailapi.Updates) {
	if updates.Refusal == "" {
		return
	}

	ps.Add(ui.Problem{
		State:   ui.Warning,
		Title:   "Unattended update could not begin",
		Objects: []ui.Ref{{Kind: applicationKind, Name: updates.Application}},
		Cause:   updates.Refusal,
		Remedies: []ui.Remedy{{
			Purpose: "Correct the cause, and try again",
			Command: ui.Shell("cd", updates.Directory) + " && " + d.fleet.keel("", "compose", "-p", updates.Application, "update").Command,
		}},
	})
}

// applicationStatus returns the status cell of an application. The cell shows the worst state of any of its jails.
func (pg *pages) applicationStatus(summary application.Summary, jails []jailapi.JailStatus) ui.Cell {
	status := ui.Cell{Text: fmt.Sprintf("%d/%d ready", summary.Ready, summary.Jails-summary.Stopped), State: ui.OK}
	if summary.Stopped == summary.Jails {
		status.Text = string(jailapi.Stopped)
	}

	for _, j := range jails {
		status.State = max(status.State, jailStatus(j, pg.fleet.now).State)
	}

	return status
}

func (pg *pages) applicationTable() ui.Table {
	t := ui.Table{Title: "Applications", Columns: []string{"Name", "Status", "Services"}}

	for _, summary := range pg.fleet.workloads.Summaries() {
		t.Add(
			ui.Link(applicationKind, summary.Name),
			pg.applicationStatus(summary, pg.fleet.membersOf(summary.Name).Jails()),
			ui.Text(strings.Join(summary.Services, ", ")),
		)
	}

	return t
}

func (pg *pages) applicationPage(name string) (ui.Page, bool) {
	members := pg.fleet.membersOf(name)

	summaries := members.Summaries()
	if len(summaries) == 0 {
		return ui.Page{}, false
	}

	jails := members.Jails()
	volumes := filter(pg.fleet.volumes, func(v jailapi.Volume) bool {
		return slices.ContainsFunc(jails, func(j jailapi.JailStatus) bool { return slices.Contains(v.Jails, j.Name) })
	})
	services := filter(pg.fleet.services, func(s clusterapi.Service) bool {
		return s.Labels[apijail.ApplicationLabel] == name
	})
	ingresses := filter(pg.fleet.ingresses, func(i clusterapi.Ingress) bool {
		return i.Labels[apijail.ApplicationLabel] == name
	})

	var ps ui.Problems
	pg.diagnosis.addReleaseProblem(&ps, name)
	addEach(&ps, filter(pg.fleet.updates, func(u jailapi.Updates) bool { return u.Application == name }), pg.diagnosis.addUpdateProblems)
	addEach(&ps, services, pg.diagnosis.addServiceProblems)
	addEach(&ps, ingresses, pg.diagnosis.addIngressProblems)
	addEach(&ps, volumes, pg.diagnosis.addVolumeProblems)
	pg.diagnosis.addProblemsOfJails(&ps, jails)

	page := ui.Page{
		Status:   pg.applicationStatus(summaries[0], jails),
		Problems: ps.List,
		Tables:   []ui.Table{pg.jailTable("Jails", jails), pg.volumeTable(volumes)},
	}

	for _, ingress := range ingresses {
		page.Facts = append(page.Facts, ui.Fact{Name: "Ingress", Value: ui.Link(ingressKind, ingress.Name)})
	}

	return page, true
}
