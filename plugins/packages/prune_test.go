package packages

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
)

func TestRestore_touchesOnlyWhatKeelHasChanged(t *testing.T) {
	for name, tt := range map[string]struct {
		before  string
		after   string
		failure string // of a removal
		want    string
		kept    bool
	}{
		"installed":     {after: "keel-rival 1-1\nkeel-tool 1-1\n", want: "keel-rival 1-1\n"},
		"and held":      {after: "keel-tool 1-1 held\n"},
		"upgraded":      {before: "keel-tool 1-1\n", after: "keel-tool 2-1 held\n", want: "keel-tool 2-1\n"},
		"released":      {before: "keel-tool 1-1 held\n", after: "keel-tool 1-1\n", want: "keel-tool 1-1 held\n"},
		"needed":        {after: "keel-tool 1-1\n", failure: "it is needed by another", want: "keel-tool 1-1\n", kept: true},
		"another error": {after: "keel-tool 1-1\n", failure: "the disk is full", want: "keel-tool 1-1\n"},
	} {
		root := t.TempDir()
		machine := newFakeMachine(root)

		run := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
			if c.Argv[1] == "remove" && tt.failure != "" {
				return nil, &command.ExitError{Code: 1, Stderr: tt.failure}
			}

			return machine.Run(ctx, c)
		})

		params := map[string]string{"name": "keel-tool", "manager": "fake"}
		contract.Files(fakeDatabase, tt.before)(t, root)

		state, err := withFake().Capture(t.Context(), contract.Call(t, root, run, params).Request)
		if err != nil {
			t.Fatal(err)
		}

		contract.Files(fakeDatabase, tt.after)(t, root)

		err = withFake().Restore(t.Context(), contract.Call(t, root, run, nil), []handler.ObjectState{state})
		got, _ := os.ReadFile(root + fakeDatabase)

		if string(got) != tt.want || (err != nil) != (tt.failure != "") || errors.As(err, new(*handler.KeptError)) != tt.kept {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

// Keel would otherwise say that it keeps a package whose name was only a typo.
func TestExists(t *testing.T) {
	root := t.TempDir()
	contract.Files(fakeDatabase, "keel-tool 1-1\n")(t, root)

	request := contract.Call(t, root, newFakeMachine(root), map[string]string{"manager": "fake"}).Request

	for name, want := range map[string]bool{"keel-tool": true, "keel-tolo": false} {
		if got, err := withFake().Exists(t.Context(), request, handler.Claim{Name: name}); got != want || err != nil {
			t.Errorf("%s: got %t, %v", name, got, err)
		}
	}
}

// Pruning would remove a package that was captured as absent.
func TestCapture_unknownIsNotAbsent(t *testing.T) {
	root := t.TempDir()
	contract.Files(fakeDatabase+"/unreadable", "")(t, root)

	c := contract.Call(t, root, newFakeMachine(root), map[string]string{"name": "keel-tool", "manager": "fake"})
	if state, err := withFake().Capture(t.Context(), c.Request); err == nil {
		t.Errorf("got %v", state)
	}
}

func TestEnsure_onlyAptUndoesAChangeOfVersion(t *testing.T) {
	for installed, want := range map[string]bool{"": false, "keel-tool 1-1\n": true} {
		root := t.TempDir()
		contract.Files(fakeDatabase, installed)(t, root)

		run := newFakeMachine(root)
		params := map[string]string{"name": "keel-tool", "version": "2-1", "manager": "fake"}
		obstacle := withFake().Obstacle(t.Context(), contract.Call(t, root, run, params).Request)

		records, _ := contract.Recorded(t, root, run, handler.Spec{Handler: withFake(), Params: params})
		isRecorded := slices.ContainsFunc(records, func(r *host.UndoRecord) bool { return r.Irreversible != "" })

		if (obstacle != "") != want || isRecorded != want {
			t.Errorf("from %q: the obstacle is %q, and recorded is %t", installed, obstacle, isRecorded)
		}
	}
}

func TestEnsure_recordsTheStateThatItLeaves(t *testing.T) {
	root := t.TempDir()
	contract.Files(fakeDatabase, "")(t, root)

	run := newFakeMachine(root)
	params := map[string]string{"name": "keel-tool", "manager": "fake"}
	records, _ := contract.Recorded(t, root, run, handler.Spec{Handler: withFake(), Params: params})

	now, err := withFake().Capture(t.Context(), contract.Call(t, root, run, params).Request)
	hasState := func(r *host.UndoRecord) bool { return r.IsOfObjects() && r.Reversal.Left["keel-tool"] == now.Digest() }

	if err != nil || !slices.ContainsFunc(records, hasState) {
		t.Errorf("no record has %v: %v", now, err)
	}
}

func TestPreserveRewritten_onlyForAResolver(t *testing.T) {
	for name, want := range map[string]bool{"systemd-resolved": true, "vim": false} {
		recorded := false
		recorder := host.RecorderFunc(func(_ context.Context, c host.Change) error {
			recorded = c.Path() == "/etc/resolv.conf"
			return nil
		})

		root := t.TempDir()
		executor := handler.NewExecutor(root, contract.Open(t, root), nil).WithUndo(recorder)

		j := job{call: executor.Call(t.Context(), handler.Spec{Subject: name}), found: make([]packageState, 1)}
		j.found[0].pin.name = name

		if err := j.preserveRewritten(t.Context()); err != nil || recorded != want {
			t.Errorf("%s: recorded: %t, %v", name, recorded, err)
		}
	}
}

func TestPlan_namesThePackageThatIsMissing(t *testing.T) {
	root := t.TempDir()
	contract.Files(fakeDatabase, "keel-rival 1-1\n")(t, root)

	spec := handler.Spec{Handler: withFake(), Params: map[string]string{"names": "keel-rival keel-tool", "manager": "fake"}}
	target := contract.Machine(t, root, newFakeMachine(root)).Target(spec)

	steps, err := target.Plan(t.Context(), drift.Check(t.Context(), target).Before)
	if err != nil || steps[0].Text != "ensure package keel-tool (keel-tool.version)" {
		t.Errorf("got %+v, %v", steps, err)
	}
}
