package output

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
)

// textTarget is a target with texts, which has drifted.
type textTarget struct {
	drift.Target
	texts drift.Texts
}

func (tt textTarget) Texts(context.Context) drift.Texts { return tt.texts }

func TestText_differences(t *testing.T) {
	const maxDiffBytes, maxDiffLines = 256 << 10, 5000
	const head = "--- /f (observed)\n+++ /f (declared)\n"
	large := strings.Repeat("x\n", maxDiffLines+1)
	tests := []struct{ name, observed, declared, want string }{
		{"the same", "a\n", "a\n", ""},
		{"one line", "a\nb\n", "a\nc\n", head + "@@ -1,2 +1,2 @@\n a\n-b\n+c\n"},
		{"nothing before", "", "a\n", head + "@@ -0,0 +1 @@\n+a\n"},
		{"nothing after", "a\n", "", head + "@@ -1 +0,0 @@\n-a\n"},
		{"a last newline is missing", "a", "a\n", head + "@@ -1 +1 @@\n-a\n\\ No newline at end of file\n+a\n"},
		{"both last newlines are missing", "b\na", "c\na", head + "@@ -1,2 +1,2 @@\n-b\n+c\n a\n\\ No newline at end of file\n"},
		{"control characters", "\x1b[2J\ta\r\n", "a\n", head + "@@ -1 +1 @@\n-\\x1b[2J\ta\\r\n+a\n"},
		{"binary", "a\x00", "a\n", "text not shown: it is binary\n"},
		{"not UTF-8", "a\n", "\xff\n", "text not shown: it is binary\n"},
		{"large", large, "a\n", "text not shown: it is larger than 256 KiB or 5000 lines\n"},
	}
	drifted := drift.Result{Before: drift.Report{{Verdict: drift.Drift}}}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := textTarget{texts: drift.Texts{Name: "/f", Observed: []byte(tt.observed), Declared: []byte(tt.declared)}}
			if diff := cmp.Diff(tt.want, TextSettings{}.Diffs(t.Context(), p, drifted).Text(drifted)); diff != "" {
				t.Error(diff)
			}
			if got := (TextSettings{}).Diffs(t.Context(), p, drift.Result{Before: drift.Report{{Verdict: drift.Same}}}).Text(drift.Result{Before: drift.Report{{Verdict: drift.Same}}}); got != "" {
				t.Errorf("without drift it shows %q", got)
			}
		})
	}
}

// The text is that of the first field, here one that --ignore excludes.
func TestText_ofAnIgnoredField(t *testing.T) {
	r := Selection{Ignore: []string{"motd.content"}}.Apply(drift.Result{Target: "motd", Before: drift.Report{
		{Path: drift.Path{"content"}, Verdict: drift.Drift}, {Path: drift.Path{"mode"}, Verdict: drift.Drift},
	}})
	tt := textTarget{texts: drift.Texts{Name: "/f", Declared: []byte("a\n")}}
	if got := (TextSettings{}).Diffs(t.Context(), tt, r).Text(r); got != "" {
		t.Errorf("it shows %q", got)
	}
}

func TestText_isShortUnlessVerbose(t *testing.T) {
	drifted := drift.Result{Before: drift.Report{{Verdict: drift.Drift}}}
	tt := textTarget{texts: drift.Texts{Name: "/f", Declared: bytes.Repeat([]byte("x\n"), 100)}}
	short, whole := TextSettings{}.Diffs(t.Context(), tt, drifted).Text(drifted), TextSettings{Verbose: true}.Diffs(t.Context(), tt, drifted).Text(drifted)
	if n := strings.Count(whole, "\n"); n != 103 {
		t.Errorf("%d lines with --verbose, want 103", n)
	}
	rest, ok := strings.CutSuffix(short, "63 more lines: use --verbose to show them\n")
	if !ok || strings.Count(rest, "\n") != maxShownLines || !strings.HasPrefix(whole, rest) {
		t.Errorf("got %s", short)
	}
}
