package output

import (
	"context"
	"fmt"
	"io"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// itemized is the result of keel diff for one object, such as a NodeConfig, that is printed as a
// list of the resources that differ instead of field by field.
type itemized struct {
	name    string
	verdict drift.Verdict
	items   []report.Item
}

// AddItemized is like Add, but the text output lists the target's resources that differ, instead of all its fields.
func (c *Comparison) AddItemized(ctx context.Context, t drift.Target, r drift.Result, diffs Diffs) {
	earlier := len(c.fields)
	c.Add(r)

	for _, f := range c.fields[earlier:] {
		f.isItemized = true
	}

	target := itemized{name: r.Target, verdict: drift.Same, items: itemsOf(ctx, t, r.Before, diffs)}

	switch {
	case r.Before.Count(drift.Drift) > 0:
		target.verdict = drift.Drift
	case r.Before.Count(drift.Unreadable) > 0, r.Before == nil && r.Err != nil:
		target.verdict = drift.Unreadable
	}

	c.itemized = append(c.itemized, target)
}

func itemsOf(ctx context.Context, t drift.Target, findings drift.Report, diffs Diffs) (items []report.Item) {
	var steps []drift.Step
	if planner, ok := t.(drift.Planner); ok && !findings.InSync() {
		steps, _ = planner.Plan(ctx, findings) // if planning fails, each differing field becomes an item
	}

	differences := report.Differences{Findings: findings, Diffs: diffs}

	for _, step := range steps {
		if step.Internal || step.Do == nil {
			continue
		}

		if item, found := differences.Take(step); found {
			items = append(items, item)
		}
	}

	return append(items, differences.Rest()...)
}

// printItemized prints the differing resources of each object that was added with
// [Comparison.AddItemized]. It returns a summary, such as "1 to change, 2 unchanged, 0 unknown".
func (c *Comparison) printItemized(w io.Writer, p report.Painter, colors map[drift.Verdict]report.Color) string {
	n := map[drift.Verdict]int{}

	for _, t := range c.itemized {
		n[t.verdict]++

		if len(t.items) > 0 {
			verdict := p.Paint(colors[t.verdict], fmt.Sprintf("%-9s", t.verdict))
			_, _ = fmt.Fprintf(w, "%s %s\n%s", verdict, apidoc.Printable(t.name), p.Items(t.items...))
		}
	}

	return fmt.Sprintf("%d to change, %d unchanged, %d unknown", n[drift.Drift], n[drift.Same], n[drift.Unreadable])
}
