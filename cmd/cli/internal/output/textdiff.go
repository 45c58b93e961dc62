package output

import (
	"context"
	"fmt"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

const maxShownLines = 40 // without --verbose

// TextSettings holds the flags that control text diffs.
type TextSettings struct {
	Verbose bool `flag:"verbose" usage:"show complete text diffs instead of the first 40 lines; diff also lists equal fields and hashes"`
}

// Diffs has unified diffs, or the reasons why they are withheld, by the path of the field that they stand for.
type Diffs map[string]string

// Diffs returns a diff for each resource of a target whose first field has drifted.
func (s TextSettings) Diffs(ctx context.Context, t drift.Target, r drift.Result) Diffs {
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

// Text returns the diffs in the order of their fields, and then those of the planned steps.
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
		lines = append(lines[:maxShownLines], fmt.Sprintf("%d more lines: --verbose shows them\n", more))
	}

	return strings.Join(lines, "")
}
