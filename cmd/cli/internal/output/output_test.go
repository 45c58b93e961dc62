package output

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

func TestComparison_everyErrorNamesItsDocument(t *testing.T) {
	for _, tt := range []struct {
		err  error
		want []string
	}{
		{&report.DocumentError{Source: "b.yaml", Err: errors.New("line 3: one\nline 6: two")}, []string{"b: b.yaml: line 3: one", "b: b.yaml: line 6: two"}},
		{errors.New("disk on fire\nand more"), []string{"b: disk on fire", "b: and more"}},
	} {
		c := Comparison{OnError: func(error) {}}
		c.Add(drift.Result{Target: "b", Err: report.Invalid(tt.err)})
		if diff := cmp.Diff(tt.want, c.errors); diff != "" || c.code() != report.ExitInvalid {
			t.Errorf("code %d, errors (-want +got):\n%s", c.code(), diff)
		}
	}
}

func TestWarnings_areBounded(t *testing.T) {
	var w WarningList
	for range maxWarnings + 7 {
		w.Add("x")
	}
	if list := w.All(); len(list) != maxWarnings+1 || list[maxWarnings] != "and 7 more warnings" {
		t.Errorf("%d warnings", len(list))
	}
}

func TestExitCodes_tableIsInOrder(t *testing.T) {
	last := -1
	names := map[string]bool{}
	for _, c := range ExitCodes() {
		if c.Code <= last || c.Name == "" || names[c.Name] || c.Meaning == "" {
			t.Errorf("row %+v after %d", c, last)
		}
		last = c.Code
		names[c.Name] = true
	}
}

func TestShortDigestsNeverHideDrift(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	similar := digest[:70] + "b"
	for observed, want := range map[string]string{"none": "declared sha256:aaaaaaaaaaaa, observed none", similar: "declared " + digest + ", observed " + similar} {
		if got := (field{Status: drift.Drift, Declared: digest, Observed: observed}).detail(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestComparison_escapesWhatTheHostSaysAndFailsInDoubt(t *testing.T) {
	const hostile = "evil\x1b"

	for verdict, want := range map[drift.Verdict]int{drift.Same: 0, drift.Drift: report.ExitDrift, drift.Unreadable: report.ExitIncomplete} {
		c := Comparison{fields: []*field{{Field: hostile, Status: verdict, Reason: hostile, Note: hostile}}}

		var text strings.Builder
		if err := c.text(&text); err != nil || strings.Contains(text.String(), hostile) || c.code() != want {
			t.Errorf("%v: got %q, %v and code %d", verdict, &text, err, c.code())
		}
	}
}
