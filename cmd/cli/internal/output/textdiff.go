package output

import (
	"context"
	"fmt"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

const maxShownLines = 40 // the limit for each diff, unless --verbose is given

// TextSettings holds the flags that control text diffs.
type TextSettings struct {
	Verbose bool `flag:"verbose" usage:"show complete text diffs instead of the first 40 lines; keel diff then also lists hashes and the fields without drift"`
}

// Diffs maps the path of a field to its unified diff, or to the reason why the diff is withheld.
type Diffs map[string]string

// Diffs returns unified diffs between the declared and the actual text, such as a file's content,
// for the resources of t that differ according to r.
func (s TextSettings) Diffs(ctx context.Context, t drift.Target, r drift.Result) Diffs {
	// Each resource gets at most one diff, and only if its first field has drifted.
	if r.Before.Count(drift.Drift) == 0 {
		return nil
	}

	texts := drift.TextsOf(ctx, t)
	if first := r.Before[0]; texts.Parts == nil && first.Verdict == drift.Drift {
		return Diffs{first.Path.String(): s.format(texts)}
	}

	diffs := Diffs{}

	for _, f := range r.Before {
		if len(f.Path) == 0 {
			continue
		}

		if part, ok := texts.Parts[f.Path[0]]; ok && f.Verdict == drift.Drift {
			diffs[f.Path.String()] = s.format(part)
		}

		delete(texts.Parts, f.Path[0])
	}

	return diffs
}

// Text joins the diffs into one string, in the order in which r lists their fields. It then appends
// any diffs that are attached to the planned changes in r.
func (d Diffs) Text(r drift.Result) string {
	if d == nil {
		return ""
	}

	var all strings.Builder
	for _, f := range r.Before {
		all.WriteString(d[f.Path.String()])
	}

	return all.String() + report.PlannedTexts(r)
}

func (s TextSettings) format(texts drift.Texts) string {
	lines := report.TextDiff(texts)
	if more := len(lines) - maxShownLines; more > 0 && !s.Verbose {
		lines = append(lines[:maxShownLines], fmt.Sprintf("%d more lines: use --verbose to show them\n", more))
	}

	return strings.Join(lines, "")
}
