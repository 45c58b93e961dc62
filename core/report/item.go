package report

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// An Item is one thing that differs, changes or has changed, such as a resource. All commands that show a change to a
// host print it as a list of items.
type Item struct {
	// Title is one line, such as "ensure /etc/motd (content)".
	Title string
	// Details are printable lines: the fields that differ, and unified diffs.
	Details string
}

// Items formats items as indented lines. It omits the header of a diff if that is the item's only diff and the title
// already names the file.
func (p Painter) Items(items ...Item) string {
	var text strings.Builder

	for _, item := range items {
		text.WriteString("  " + document.Printable(item.Title) + "\n")

		for line := range strings.Lines(p.Diff(item.withoutHeader())) {
			text.WriteString("  " + line)
		}
	}

	return text.String()
}

func (i Item) withoutHeader() string {
	headers := diffHeader.FindAllStringSubmatch(i.Details, 2)
	if len(headers) != 1 || !strings.Contains(i.Title, headers[0][1]) {
		return i.Details
	}

	return strings.Replace(i.Details, headers[0][0], "", 1)
}

// Differences groups the drifted fields of a target for printing, by the plan step that corrects
// them. Call Take for each step, and then Rest for the fields that no step corrects.
type Differences struct {
	Findings drift.Report
	// Diffs maps the path of a field to the unified diff that is shown for that field. Not every field has a diff.
	Diffs map[string]string
}

// Take returns a printable Item that shows step s with the drifted fields that it corrects, and
// removes those fields from d. found is false if s corrects none.
func (d *Differences) Take(s drift.Step) (item Item, found bool) {
	var fields, diffs string

	d.Findings = slices.DeleteFunc(slices.Clone(d.Findings), func(f drift.Finding) bool {
		at := slices.IndexFunc(s.Writes, func(written drift.Path) bool { return written.Covers(f.Path) })
		if at < 0 || (f.Verdict != drift.Drift && f.Verdict != drift.Unreadable) {
			return false
		}

		found = true
		diff := d.Diffs[f.Path.String()]
		diffs += diff

		if resource := s.Writes[at]; len(f.Path) > len(resource) {
			f.Path = f.Path[len(resource):]
		}

		// If the step removes an object, as pruning does, its title already says so, and the field needs no line.
		isRemoved := f.Declared == nil && len(f.Path) > 1 && strings.Contains(s.Text, f.Path[len(f.Path)-1])

		isExplained := f.Explained || strings.HasPrefix(diff, "---") || isRemoved
		if !isExplained || f.Note+f.Hint != "" {
			fields += document.Printable(difference(f)) + "\n"
		}

		return true
	})

	return Item{Title: cmp.Or(s.Title, s.Text), Details: fields + diffs + StepTexts(s)}, found
}

// Rest returns a printable Item for each drifted, unreadable or skipped field that Take has not
// already listed under a step.
func (d *Differences) Rest() (items []Item) {
	for _, f := range d.Findings {
		if f.Verdict != drift.Same && f.Verdict != drift.NotDeclared {
			items = append(items, Item{Title: difference(f), Details: d.Diffs[f.Path.String()]})
		}
	}

	return items
}

// difference describes a finding on one line, as in "mode: 0600 -> 0644".
func difference(f drift.Finding) string {
	text := drift.Text(f.Observed) + " -> " + drift.Text(f.Declared)

	switch hasDigest := ShortDigests(text) != text; {
	case f.Verdict != drift.Drift:
		text = fmt.Sprintf("%s (%s)", f.Verdict, f.Reason)
	case hasDigest && f.Observed == nil:
		text = "missing"
	case hasDigest:
		text = "differs"
	}

	return f.Path.String() + ": " + JoinMessages(text, f.Note, f.Hint)
}

// ItemsOf returns a printable list of what the run r changed, or would change if dryRun is set.
// diffs maps field paths to the unified diffs to show for them.
func ItemsOf(r drift.Result, dryRun bool, diffs map[string]string) (items []Item) {
	differences := Differences{Findings: r.Before, Diffs: diffs}

	for _, o := range r.Steps {
		switch step := stepOf(o, dryRun); {
		case o.Step.Internal:
		case step.Result == Changed:
			items = append(items, Item{Title: cmp.Or(o.Step.Title, o.Step.Text)})
		case step.Result == "noted":
			items = append(items, Item{Title: "noted: " + step.Text + ": " + step.Error})
		case step.Result == WouldChange:
			item, _ := differences.Take(o.Step)
			if o.Step.Irreversible {
				item.Title += irreversibleMark
			}

			items = append(items, item)
		}
	}

	return items
}

// WithProgress returns a context in which a step that takes long prints what it is waiting for.
func WithProgress(ctx context.Context, w io.Writer) context.Context {
	return wait.WithProgress(ctx, func(activity string) {
		_, _ = fmt.Fprintln(w, "Waiting: "+document.Printable(activity))
	})
}
