package shell

import (
	"os"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func TestUndo_runsOnlyWhatIsSafe(t *testing.T) {
	for name, tt := range map[string]struct {
		params            params
		stillNeeded, runs bool
	}{
		"an undo script":     {params: params{"command": "true", "creates": "/a", "undo": ">ran"}, runs: true},
		"still needed":       {params: params{"command": "true", "creates": "/a", "undo": ">ran"}, stillNeeded: true},
		"no undo script":     {params: params{"command": ">ran", "creates": "/a"}},
		"a follower":         {params: params{"command": ">ran", "onChange": "a"}},
		"a needed follower":  {params: params{"command": ">ran", "onChange": "a", "undo": ":"}, stillNeeded: true, runs: true},
		"needed and guarded": {params: params{"command": ">ran", "unless": "true", "undo": ":"}, stillNeeded: true},
		"a guarded follower": {params: params{"command": ">ran", "onChange": "a", "unless": "true"}},
		"a broken guard":     {params: params{"command": ">ran", "onChange": "a", "unless": "if"}},
	} {
		root := t.TempDir()
		c := contract.Call(t, root, inRoot(t, root), tt.params)
		c.StillNeeded = tt.stillNeeded

		undoErr := New().Undo(t.Context(), c)
		if _, err := os.Stat(root + "/ran"); (err == nil) != tt.runs {
			t.Errorf("%s: ran = %t, %v", name, err == nil, undoErr)
		}
	}
}

func TestPreviewUndo_announcesAnUndoScriptAsALoss(t *testing.T) {
	for _, script := range []string{"", "rm data"} {
		got, err := Handler{}.PreviewUndo(t.Context(), handler.Request{Params: params{"undo": script}})

		if runs := script != ""; (got.Loss != "") != runs || (err == nil) != runs {
			t.Errorf("%q: got %+v, %v", script, got, err)
		}
	}
}

func TestReversible_onlyWithAnUndoOrAsAFollower(t *testing.T) {
	for want, all := range map[bool][]params{
		true:  {{"creates": "/a", "undo": "b"}, {"onChange": "a"}},
		false: {{"creates": "/a"}, {"unless": "a"}, {"onChange": "a", "creates": "/a"}},
	} {
		for _, p := range all {
			if New().Reversible(p, nil) != want {
				t.Errorf("%v: want %t", p, want)
			}
		}
	}
}
