package overview

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/ui"
)

func describeRevision(timeline rollout.Timeline) string {
	if timeline.Unchanged == 0 {
		return timeline.Revision
	}

	return timeline.Revision + ", which " + countNodes(timeline.Unchanged) + " matched without a change"
}

// waveTable returns the table that shows the waves of the latest rollout on a timeline.
func (f *fleet) waveTable(c *config, timeline rollout.Timeline) ui.Table {
	t := ui.Table{
		Title:   "Waves",
		Columns: []string{"Wave", "Status", "Nodes", "Timeline", "Outcome"},
		Ordered: true,
		Empty:   "No node has needed a change for the latest revision.",
	}

	if timeline.Revision == "" {
		t.Empty = "No node has reported the latest revision."
	}

	halted := c.progress.Is(v1alpha1.RolloutHalted)
	notStarted := 0

	begun := slices.DeleteFunc(slices.Clone(timeline.Waves), func(w rollout.Wave) bool {
		return w.End.IsZero() && len(w.Active) == 0
	})

	for i, w := range timeline.Waves {
		if halted {
			notStarted += w.Waiting
			w.Waiting = 0
		}

		var period ui.Cell

		if i < len(begun) {
			first, _ := f.period(begun[0])
			_, last := f.period(begun[len(begun)-1])
			start, end := f.period(w)

			period = ui.Cell{Text: describePeriod(w), Span: ui.NewSpan(start, end, first, last)}
		} else if halted {
			continue
		}

		nodes := ui.Link(nodeKind, slices.Concat(w.Failed, w.Active, w.Undone, w.Updated)...)
		t.Add(ui.Text(w.Number), waveStatus(w), nodes, period, ui.Text(describeOutcome(w)))
	}

	if notStarted > 0 {
		status := ui.Cell{Text: "Not started", State: ui.Pending}
		t.Add(ui.Text("Rest"), status, ui.Cell{}, ui.Cell{}, ui.Text(fmt.Sprint(notStarted, " unchanged")))
	}

	return t
}

// period returns the start and end of a wave's bar on the timeline. The bar of an active wave ends now.
func (f *fleet) period(w rollout.Wave) (start, end time.Time) {
	end = w.End
	if len(w.Active) > 0 {
		end = f.time
	}

	return cmp.Or(w.Start, w.End, end), end
}

func describePeriod(w rollout.Wave) string {
	switch {
	case len(w.Active) > 0 && w.Start.IsZero():
		return "now"
	case len(w.Active) > 0:
		return "since " + ui.Time(w.Start)
	case w.Start.IsZero():
		return "until " + ui.Time(w.End)
	}

	return fmt.Sprintf("%s, until %s", w.End.Sub(w.Start).Round(time.Second), ui.Time(w.End))
}

func waveStatus(w rollout.Wave) ui.Cell {
	switch {
	case len(w.Failed) > 0:
		return ui.Cell{Text: "Failed", State: ui.Failed}
	case len(w.Undone) > 0:
		return ui.Cell{Text: "Undone", State: ui.Warning}
	case len(w.Active) > 0:
		return ui.Cell{Text: "Updating", State: ui.Pending}
	case w.End.IsZero():
		return ui.Cell{Text: "Upcoming", State: ui.Pending}
	case w.Waiting > 0:
		return ui.Cell{Text: "Unfinished", State: ui.Pending}
	}

	return ui.Cell{Text: "Done", State: ui.OK}
}

func describeOutcome(w rollout.Wave) string {
	count := func(n int, state string) string {
		if n == 0 {
			return ""
		}

		return fmt.Sprint(n, " ", state)
	}

	return join(
		count(len(w.Failed), "failed"),
		count(len(w.Active), "updating"),
		count(len(w.Undone), "undone"),
		count(len(w.Updated), "updated"),
		count(w.Waiting, "waiting"),
	)
}
