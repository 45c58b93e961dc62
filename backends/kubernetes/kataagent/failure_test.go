package kataagent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/contract"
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

func TestTarget_reportsAFileThatK0sIgnores(t *testing.T) {
	const ignored = kata.NotManagedByK0s

	f := newFixture(t, t.TempDir())
	source("A")(t, f)

	run := func(config string) *target {
		err := os.WriteFile(filepath.Join(f.dir, "host", directory, "containerd.toml"), []byte(config), 0o644)
		target := f.target(t, &fakeAPI{fixture: f}, f.systemd)

		if err := errors.Join(err, ensure(t, target).Err); err != nil {
			t.Fatal(err)
		}

		return target
	}

	expect := func(when, reason string) {
		f.set(t, func(o *objects) {
			if got, _ := kata.ParseFailure(o.Keys[kata.FailureAnnotation]); got.Reason != reason {
				t.Errorf("%s: got %+v, want %q", when, got, reason)
			}
		})
	}

	run("version = 2")
	expect("as soon as the delivery is recorded", ignored)

	for _, step := range []struct{ config, reason string }{
		{"version = 2", ignored},
		{"# k0s_managed=true", ""},
		{`imports = ["/etc/k0s/other.d/*.toml"]`, ignored},
		{`imports = ["/etc/k0s/containerd.d/*.toml"]`, ""},
		{"no TOML", ignored},
		{`imports = ["containerd.d/kata.toml"]`, ""},
	} {
		if err := run(step.config).publishResult(t.Context(), nil); err != nil {
			t.Fatal(err)
		}

		expect(step.config, step.reason)
	}
}
