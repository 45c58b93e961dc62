package inventory

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	files "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

// share lets every user rename the entries of the file's directory.
func (f *fixture) share() { must.NoError(f.t, os.Chmod(f.root+"/etc", 0o777)) }

// swapForPublic replaces the file with another one that everyone can read.
func (f *fixture) swapForPublic(content string) {
	must.NoError(f.t, os.Rename(f.root+file, f.root+file+".old"))
	must.NoError(f.t, os.WriteFile(f.root+file, []byte(content), 0o600))
	must.NoError(f.t, os.Chmod(f.root+file, 0o644))
}

// An exposingEditor plays a user who swaps the file while Keel validates the text that it is about to write.
type exposingEditor struct {
	files.Line

	swap func()
}

func (e exposingEditor) Check(context.Context, handler.Call, string, string) error {
	e.swap()
	return nil
}

func TestRestore_returnsNoPrivateLinesToAnotherFile(t *testing.T) {
	for name, tt := range map[string]struct {
		handler handler.Handler
		params  map[string]string
		isRace  bool
	}{
		"lines":            {},
		"lines, in a race": {isRace: true, params: map[string]string{"path": file}},
		"keys":             {handler: files.Keys{}, params: map[string]string{"path": file, "format": "yaml", "remove": "token"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.spec.Handler = tt.handler
			f.options.Declared.Params = tt.params
			swap := func() { f.swapForPublic(f.read()) }

			if tt.isRace {
				f.spec.Handler = exposingEditor{Line: files.NewLine(), swap: swap}
				f.options.Declared.Validator = "check %s"
			}

			f.write("a: 1\ntoken: secret\n")
			must.NoError(t, os.Chmod(f.root+file, 0o600))
			f.share()
			f.edit("a: 1\n")

			if !tt.isRace {
				swap()
			}

			f.edit("a: 1\nb: 2\n")

			kept, err := f.prune()
			isRefused := strings.Contains(kept, "swapped") || errors.Is(err, host.ErrSwapped)

			if !isRefused || strings.Contains(f.read(), "secret") {
				t.Errorf("kept %q with the error %v, and left %q", kept, err, f.read())
			}
		})
	}
}

func TestRestore_removesNoEmptyFileInAnotherDirectory(t *testing.T) {
	f := newFixture(t)
	f.share()
	must.NoError(t, os.Mkdir(f.root+"/etc/d", 0o755))

	f.ensure(func(tree *host.Tree, _ *Change) error {
		_, err := tree.Put(t.Context(), "/etc/d/a", strings.NewReader("new\n"), host.Attr{Shared: true})
		return err
	})

	r, err := f.object().Prepare(t.Context(), file, func(files []string) ([]string, error) { return files, nil })
	must.NoError(t, err)

	must.NoError(t, os.Rename(f.root+"/etc/d", f.root+"/etc/old"))
	contract.Files("/etc/d/a", "")(t, f.root)

	if err := Restore(t.Context(), f.store.executor.Call(t.Context(), f.spec), []*Restoration{r}); !errors.Is(err, host.ErrSwapped) {
		t.Errorf("got %v", err)
	}
}

func TestRestore_runsNoCommandWhosePathOthersCanRedirect(t *testing.T) {
	f := newFixture(t)
	f.ensure(func(_ *host.Tree, c *Change) error {
		record := host.UndoRecord{Command: []string{"umount", file}, Redo: []string{"mount", file}, Paths: []string{file}}

		return c.Record(t.Context(), host.Change{UndoRecord: record})
	})

	f.share()
	f.spec.Subject = "a mount"

	log := f.tree.UndoLog("/var/lib/keel/undo")
	f.store = Open(f.tree, f.store.executor.WithUndo(log))
	f.expectPruned("cannot safely use " + file)

	if f.ran != nil {
		t.Errorf("it ran %v", f.ran)
	}

	records, err := log.Records()
	must.NoError(t, err)

	if !slices.ContainsFunc(records, func(r *host.UndoRecord) bool { return r.Repeat && slices.Contains(r.Paths, file) }) {
		t.Error("a rollback of the pruning would not check the path")
	}
}
