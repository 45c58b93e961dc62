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
	Verbose bool `flag:"verbose" usage:"show complete text diffs instead of the first 40 lines"`
}

// TextDiff returns a unified diff for each resource whose first field drifted, or the reason
// why the diff is withheld. It returns "" for other targets.
func (s TextSettings) TextDiff(ctx context.Context, t drift.Target, r drift.Result) string {
	if r.Before.Count(drift.Drift) == 0 {
		return ""
	}

	return s.declaredTexts(ctx, t, r) + report.PlannedTexts(r)
}

func (s TextSettings) declaredTexts(ctx context.Context, t drift.Target, r drift.Result) string {
	texts := drift.TextsOf(ctx, t)
	if texts.Parts == nil && r.Before[0].Verdict == drift.Drift {
		return s.format(texts)
	}

	var all strings.Builder
	for _, f := range r.Before {
		if len(f.Path) == 0 {
			continue
		}

		if part, ok := texts.Parts[f.Path[0]]; ok && f.Verdict == drift.Drift {
			all.WriteString(s.format(part))
		}

		delete(texts.Parts, f.Path[0])
	}

	return all.String()
}

func (s TextSettings) format(texts drift.Texts) string {
	lines := report.TextDiff(texts)
	if more := len(lines) - maxShownLines; more > 0 && !s.Verbose {
		lines = append(lines[:maxShownLines], fmt.Sprintf("%d more lines: --verbose shows them\n", more))
	}

	return strings.Join(lines, "")
}
