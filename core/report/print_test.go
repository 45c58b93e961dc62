package report

import (
	"errors"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
)

func TestOutput_passesNoControlCharacterToTheTerminal(t *testing.T) {
	const hostile = "evil\x1b\u009b"

	var table, asJSON, asYAML strings.Builder
	if err := errors.Join(WriteTable(&table, [][]string{{"a"}, {"a", hostile}}), WriteJSON(&asJSON, hostile), WriteYAML(&asYAML, hostile)); err != nil {
		t.Fatal(err)
	}

	for name, got := range map[string]string{
		"table":  table.String(),
		"JSON":   asJSON.String(),
		"YAML":   asYAML.String(),
		"diff":   strings.Join(TextDiff(drift.Texts{Name: hostile, Observed: []byte("\t" + hostile)}), ""),
		"reason": strings.Join(TextDiff(drift.Texts{Withheld: hostile}), ""),
		"step":   Result{Steps: []Step{{Text: hostile, Result: WouldChange}}}.lines(false),
		"note":   Result{Steps: []Step{{Text: hostile, Result: "noted", Error: hostile}}}.lines(false),
	} {
		if !strings.Contains(got, "evil") || strings.ContainsAny(got, "\x1b\u009b") {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
