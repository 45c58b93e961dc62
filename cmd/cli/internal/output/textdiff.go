package output

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/pmezard/go-difflib/difflib"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
)

const (
	maxShownLines = 40 // without --verbose
	// Size limits, because the diff algorithm is quadratic.
	maxDiffBytes = 256 << 10
	maxDiffLines = 5000
)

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
	if texts.Withheld == "" {
		texts.Withheld = incomparable(texts.Observed, texts.Declared)
	}
	if texts.Withheld != "" {
		return "text not shown: " + apidoc.Printable(texts.Withheld) + "\n"
	}

	lines := unified(texts)
	if more := len(lines) - maxShownLines; more > 0 && !s.Verbose {
		lines = append(lines[:maxShownLines], fmt.Sprintf("%d more lines: --verbose shows them\n", more))
	}

	return strings.Join(lines, "")
}

// incomparable returns why two texts are not compared line by line, or "".
func incomparable(texts ...[]byte) string {
	for _, text := range texts {
		switch {
		case len(text) > maxDiffBytes || bytes.Count(text, []byte("\n")) > maxDiffLines:
			return fmt.Sprintf("it is larger than %d KiB or %d lines", maxDiffBytes>>10, maxDiffLines)
		case bytes.IndexByte(text, 0) >= 0 || !utf8.Valid(text):
			return "it is binary"
		}
	}

	return ""
}

// unified returns the lines of a unified diff, made printable.
func unified(t drift.Texts) []string {
	text, _ := difflib.GetUnifiedDiffString(difflib.UnifiedDiff{ // a buffer does not fail
		A:        linesOf(t.Observed),
		FromFile: t.Name + " (observed)",
		B:        linesOf(t.Declared),
		ToFile:   t.Name + " (declared)",
		Context:  3,
	})

	var lines []string
	for line := range strings.Lines(text) {
		parts := strings.Split(strings.TrimSuffix(line, "\n"), "\t") // keep tabs
		for i, part := range parts {
			parts[i] = apidoc.Printable(part)
		}

		lines = append(lines, strings.Join(parts, "\t")+"\n")
	}

	return lines
}

// linesOf splits a string. A last line without a newline gets the mark of diff(1), so that
// it differs from one with a newline.
func linesOf(text []byte) []string {
	lines := strings.SplitAfter(string(text), "\n")
	last := len(lines) - 1
	if lines[last] == "" {
		return lines[:last]
	}

	lines[last] += "\n\\ No newline at end of file\n"
	return lines
}
