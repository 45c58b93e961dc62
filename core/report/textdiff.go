package report

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/pmezard/go-difflib/difflib"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Texts above these limits get no diff, because the diff algorithm is quadratic.
const (
	maxDiffBytes = 256 << 10
	maxDiffLines = 5000
)

// diffHeader matches the first two lines of a diff, and captures the name of the file.
var diffHeader = regexp.MustCompile(`(?m)^--- (.*) \(\w+\)\n\+\+\+ .*\n`)

// TextDiff returns the lines of a printable unified diff, or one line with the reason why there is none.
func TextDiff(texts drift.Texts) []string {
	if texts.Withheld == "" {
		texts.Withheld = incomparable(texts.Observed, texts.Declared)
	}
	if texts.Withheld != "" {
		return []string{"text not shown: " + document.Printable(texts.Withheld) + "\n"}
	}

	return unified(texts)
}

// StepTexts returns the complete diffs of the files that a step changes.
func StepTexts(s drift.Step) string {
	var all strings.Builder
	for _, texts := range s.Texts {
		all.WriteString(strings.Join(TextDiff(texts), ""))
	}

	return all.String()
}

// PlannedTexts returns the StepTexts of all steps.
func PlannedTexts(r drift.Result) string {
	var all strings.Builder
	for _, o := range r.Steps {
		all.WriteString(StepTexts(o.Step))
	}

	return all.String()
}

// incomparable returns the reason why the texts cannot be compared line by line, or "" if they can.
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
			parts[i] = document.Printable(part)
		}

		lines = append(lines, strings.Join(parts, "\t")+"\n")
	}

	return lines
}

// linesOf splits a text into lines. If the last line has no newline, linesOf adds the marker that diff(1) prints, so
// that the line differs from the same line with a newline.
func linesOf(text []byte) []string {
	lines := strings.SplitAfter(string(text), "\n")
	last := len(lines) - 1
	if lines[last] == "" {
		return lines[:last]
	}

	lines[last] += "\n\\ No newline at end of file\n"
	return lines
}
