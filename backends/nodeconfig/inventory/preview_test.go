package inventory

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/must"
)

func (f *fixture) preview() (Preview, error) {
	r, err := f.object().Prepare(f.t.Context(), file, func(files []string) ([]string, error) { return files, nil })
	must.NoError(f.t, err)

	return PreviewOf(f.t.Context(), []*Restoration{r})
}

// The lockout check sees a pruning only through its effects.
func TestPreviewOf_effects(t *testing.T) {
	for name, tt := range map[string]struct {
		history func(*fixture)
		want    drift.Effect
	}{
		"a command": {(*fixture).recordCommand, drift.Effect{Command: []string{"undo"}}},
		"a line": {func(f *fixture) { f.edit("old\nours\n") }, drift.Effect{
			Path: file, Base: []byte("old\nours\n"), Content: []byte("old\n"),
		}},
		"a file": {func(f *fixture) {
			must.NoError(t, os.Chmod(f.root+file, 0o640))
			f.put("new")
		}, drift.Effect{Path: file, Content: []byte("old\n"), Mode: new(fs.FileMode(0o640)), UID: new(os.Geteuid())}},
		"a new file": {func(f *fixture) {
			must.NoError(t, os.Remove(f.root+file))
			f.put("new")
		}, drift.Effect{Path: file, Absent: true, Mode: new(fs.FileMode), UID: new(0)}},
	} {
		f := newFixture(t)
		tt.history(f)

		got, err := f.preview()
		if diff := cmp.Diff([]drift.Effect{tt.want}, got.Effects); diff != "" || err != nil {
			t.Errorf("%s: got %v (-want +got):\n%s", name, err, diff)
		}
	}
}

type lossyRestorer struct {
	restorer

	result error
}

func (r lossyRestorer) PreviewPrune(context.Context, handler.Request, []handler.ObjectState) (handler.Preview, error) {
	return handler.Preview{Loss: "its password is lost", Commands: [][]string{{"userdel"}}}, r.result
}

func (r lossyRestorer) Restore(context.Context, handler.Call, []handler.ObjectState) error {
	return r.result
}

func TestPreviewOf_passesOnWhatTheHandlerSays(t *testing.T) {
	for result, want := range map[error]error{nil: nil, &handler.KeptError{}: nil, io.EOF: io.EOF} {
		s := &setting{value: "old"}
		f := newFixture(t)
		f.manage(lossyRestorer{restorer{s}, result})
		f.set(s, "new")

		if got, err := f.preview(); got.Loss == "" || len(got.Effects) != 1 || !errors.Is(err, want) {
			t.Errorf("after %v: got %+v, %v", result, got, err)
		}

		kept, err := f.prune()
		if !errors.Is(err, want) || (kept != "") != errors.As(result, new(*handler.KeptError)) {
			t.Errorf("after %v: kept %q, %v", result, kept, err)
		}
	}
}

func TestPreviewOf_namesTheObjectIfTheHandlerSaysNothing(t *testing.T) {
	s := &setting{value: "old"}
	f := newFixture(t)
	f.manage(restorer{s})
	f.set(s, "new")

	if got, err := f.preview(); len(got.Actions) != 1 || got.Actions[0] != "restore "+file || err != nil {
		t.Errorf("got %q, %v", got.Actions, err)
	}
}

func TestIrreversible_withoutACommandThatRedoesTheChange(t *testing.T) {
	script := Entry{Traits: []string{"text"}}

	for name, tt := range map[string]struct {
		entry   Entry
		history history
		want    bool
	}{
		"only files":         {},
		"nothing recorded":   {history: history{Ran: true}, want: true},
		"a recorded command": {history: history{Ran: true, Redo: [][]string{{"open"}}}},
		"a script":           {entry: script, history: history{Ran: true}},
	} {
		restorations := []*Restoration{{Object: &Object{history: tt.history}}}

		if got := Irreversible(undoer{}, tt.entry, restorations); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
