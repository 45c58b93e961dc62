package kataagent

import (
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/contract"
)

func TestTarget_publishResult(t *testing.T) {
	unitState := func(state string) func(*testing.T, fixture) {
		return func(t *testing.T, f fixture) {
			f.systemd.Change(t, func(s *contract.SystemdState) { s.Units[service].Active = state })
		}
	}
	blockFile := func(t *testing.T, f fixture) {
		if err := errors.Join(os.Remove(f.path()), os.Mkdir(f.path(), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	f := newFixture(t, t.TempDir())
	for _, step := range []struct {
		name    string
		change  func(*testing.T, fixture)
		reason  string
		patches int
	}{
		{"delivered", source("A"), "", 0},
		{"service fails later", unitState("failed"), kata.RestartFailed, 1},
		{"still failed", unitState("failed"), kata.RestartFailed, 0},
		{"service recovers", unitState("active"), "", 1},
		{"file is blocked", blockFile, kata.WriteFailed, 1},
		{"teardown", both(manualRemoval, noRef), "", 0},
	} {
		step.change(t, f)
		target := f.target(t, &fakeAPI{fixture: f}, f.systemd)
		runErr := ensure(t, target).Err
		f.set(t, func(o *objects) { o.Log = nil })
		if err := target.publishResult(t.Context(), runErr); err != nil {
			t.Fatal(err)
		}
		f.set(t, func(o *objects) {
			got, _ := kata.ParseFailure(o.Keys[kata.FailureAnnotation])
			if got.Reason != step.reason || got.Message != report.OneLine(runErr) || len(o.Log) != step.patches {
				t.Errorf("%s: got %+v after %d patches, want %q (%v) after %d", step.name, got, len(o.Log), step.reason, runErr, step.patches)
			}
		})
	}
}
