package report

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
)

func TestResults(t *testing.T) {
	var out strings.Builder
	r := Results{Out: &out}
	if r.Code() != 0 {
		t.Errorf("code %d before there is any result", r.Code())
	}
	for _, res := range []drift.Result{
		{Target: "a", Changed: true},
		{Target: "b"},
		{Target: "b2", Steps: []drift.Outcome{{Step: drift.Step{Text: "move it", Note: "after a restart"}}}},
		{Target: "c", Before: drift.Report{
			{Verdict: drift.NotCompared, Reason: "suspended"}, {Verdict: drift.NotCompared, Reason: "excluded"}, {Verdict: drift.NotCompared, Reason: "suspended"},
		}},
		{Target: "d\x1b", Err: errors.New("disk\non fire")},
		{Err: &ExitError{Code: ExitInvalid, Err: errors.New("d.yaml: no name")}},
		{Target: "e", Err: &ExitError{Code: 99, Err: errors.New("of no code")}},
	} {
		r.Add(res)
	}
	r.NotStarted("f")
	want := `changed   a
unchanged b
unchanged b2
  noted: move it: after a restart
unchanged c: suspended; excluded
error     d\x1b: disk; on fire
error     d.yaml: no name
error     e: of no code
not started f
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Errorf("lines (-want +got):\n%s", diff)
	}
	if r.Code() != ExitInvalid || r.Count(Failed) != 3 || r.Count(Unchanged) != 3 || len(r.List) != 8 {
		t.Errorf("code %d, %d errors, %d unchanged, %d in all", r.Code(), r.Count(Failed), r.Count(Unchanged), len(r.List))
	}
}

// TestLines checks the length limit of a line in messages.
func TestLines(t *testing.T) {
	err := errors.New("a\n" + strings.Repeat("b", maxLine+1) + "\nc")
	lines := Lines(Named("f", err))
	if len(lines) != 3 || lines[0] != "f: a" || len(lines[1]) != maxLine || lines[2] != "f: c" {
		t.Errorf("%d lines of %d, %d and %d bytes", len(lines), len(lines[0]), len(lines[1]), len(lines[2]))
	}
	if got := OneLine(err); len(got) != maxLine+len("a; ; c") || OneLine(nil) != "" {
		t.Errorf("one line of %d bytes", len(got))
	}
}

func TestExit_isFoundWhenWrapped(t *testing.T) {
	cause := errors.New("open motd.yaml: permission denied")
	err := fmt.Errorf("read documents: %w", &ExitError{Code: 2, Err: cause})
	var exit *ExitError
	if !errors.As(err, &exit) || exit.Code != 2 {
		t.Errorf("errors.As found %+v", exit)
	}
	if !errors.Is(err, cause) {
		t.Error("the cause is lost")
	}
	if got, want := err.Error(), "read documents: open motd.yaml: permission denied"; got != want {
		t.Errorf("Error() = %q, want %q", got, want)
	}
}

func TestResults_warnOfAnIrreversibleStep(t *testing.T) {
	for _, irreversible := range []bool{false, true} {
		got := stepOf(drift.Outcome{Step: drift.Step{Irreversible: irreversible}}, true)
		if strings.Contains(got.Text, "cannot be undone") != irreversible {
			t.Errorf("irreversible: %t; got %q", irreversible, got.Text)
		}
	}
}

func TestNamed_keepsASuccess(t *testing.T) {
	if err := Named("ping", nil); err != nil {
		t.Errorf("got %q", err)
	}
}
