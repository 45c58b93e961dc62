package inventory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	files "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

const file = "/etc/a"

// A fixture is a host with one object, whose handler is played by the test.
type fixture struct {
	t       *testing.T
	root    string
	tree    *host.Tree
	store   *Store
	spec    handler.Spec
	options Options
	claimed bool // by another NodeConfig
	ran     []command.Cmd
	runErr  error
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, root: t.TempDir()}
	f.tree = contract.Open(t, f.root)
	f.store = Open(f.tree, handler.NewExecutor(f.root, f.tree, f))
	f.options.Declared.ID = handler.Path(file)
	f.write("old\n")

	return f
}

func (f *fixture) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	f.ran = append(f.ran, c)
	return nil, f.runErr
}

// write changes the file behind Keel's back.
func (f *fixture) write(content string) { contract.Files(file, content)(f.t, f.root) }

// read returns "" if the file is missing.
func (f *fixture) read() string {
	content, _ := os.ReadFile(f.root + file)
	return string(content)
}

func (f *fixture) object() *Object {
	o, err := f.store.Object(IDOf(f.options.Declared.ID), f.spec.Handler, f.store.executor.Request(f.spec))
	must.NoError(f.t, err)

	return o
}

// ensure tracks a change.
func (f *fixture) ensure(do func(*host.Tree, *Change) error) {
	ctx := f.t.Context()

	change, err := f.object().Change(ctx, f.options)
	must.NoError(f.t, err)
	must.NoError(f.t, do(f.tree.WithUndo(ctx, change), change))
	must.NoError(f.t, change.Seal(ctx, true, true))
}

func (f *fixture) putWith(content string, attr host.Attr) {
	f.ensure(func(tree *host.Tree, _ *Change) error {
		_, err := tree.Put(f.t.Context(), file, strings.NewReader(content), attr)
		return err
	})
}

func (f *fixture) put(content string) { f.putWith(content, host.Attr{}) }

// edit changes the file as one that is shared.
func (f *fixture) edit(content string) { f.putWith(content, host.Attr{Shared: true}) }

func (f *fixture) remove() {
	f.ensure(func(tree *host.Tree, _ *Change) error {
		_, err := tree.Remove(file)
		return err
	})
}

func (f *fixture) recordCommand() {
	f.ensure(func(_ *host.Tree, c *Change) error {
		return c.Record(f.t.Context(), host.Change{UndoRecord: host.UndoRecord{Command: []string{"undo"}}})
	})
}

// prune returns why something is kept.
func (f *fixture) prune() (kept string, err error) {
	ctx := f.t.Context()

	r, err := f.object().Prepare(ctx, file, func(files []string) ([]string, error) {
		return slices.DeleteFunc(files, func(string) bool { return f.claimed }), nil
	})
	if err != nil {
		return "", err
	}

	if r.Acts() {
		err = Restore(ctx, f.store.executor.Call(ctx, f.spec), []*Restoration{r})
	}

	return strings.Join(r.Kept, "\n"), err
}

func (f *fixture) expectPruned(wantKept string) {
	f.t.Helper()

	kept, err := f.prune()
	if err != nil || (kept == "") != (wantKept == "") || !strings.Contains(kept, wantKept) {
		f.t.Errorf("kept %q with the error %v, want %q", kept, err, wantKept)
	}
}

// stored returns the content of all files of the inventory, and checks that they are private.
func (f *fixture) stored() string {
	var all []byte

	must.NoError(f.t, filepath.Walk(f.root+Dir, func(name string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode()&0o077 != 0 {
			f.t.Errorf("%s has mode %v", name, info.Mode())
		}

		content, _ := os.ReadFile(name)
		all = append(all, content...)

		return err
	}))

	return string(all)
}

const (
	key          = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\n"
	changedSince = "someone has changed it"
	noCopy       = "there is no copy"
)

func TestRestore_files(t *testing.T) {
	for name, tt := range map[string]struct {
		history func(*fixture)
		want    string
		kept    string
	}{
		"untouched": {func(*fixture) {}, "old\n", ""},
		"replaced twice": {func(f *fixture) {
			f.put("new")
			f.put("newer")
		}, "old\n", ""},
		"created": {func(f *fixture) {
			must.NoError(f.t, os.Remove(f.root+file))
			f.put("new")
		}, "", ""},
		"rewritten by someone": {func(f *fixture) {
			f.put("new")
			f.write("theirs")
		}, "theirs", changedSince},
		"then a run finds that content": {func(f *fixture) {
			f.put("new")
			f.write("theirs")
			f.put("theirs")
		}, "theirs", changedSince},
		"someone changes the mode": {func(f *fixture) {
			f.put("new")
			must.NoError(f.t, os.Chmod(f.root+file, 0o700))
		}, "new", changedSince},
		"claimed by another": {func(f *fixture) {
			f.put("new")
			f.claimed = true
		}, "new", ""},
		"drift does not return": {func(f *fixture) {
			f.options.Repair = true
			f.put("declared")
		}, "declared", ""},
		"removed without prune": {(*fixture).remove, "", noCopy},
		"removed with it": {func(f *fixture) {
			f.options.KeepAll = true
			f.remove()
		}, "old\n", ""},
		"too large, and Keel's own content is no original": {func(f *fixture) {
			f.write(strings.Repeat("x", maxBackupWithoutPrune+1))
			f.put("new")
			f.put("newer")
		}, "newer", noCopy},
		"a Secret was in place": {func(f *fixture) {
			f.options.WasSecret = true
			f.put("new")
		}, "new", noCopy},
		"another object replaces a Secret": {func(f *fixture) {
			f.spec.Sensitive = true
			f.put("swordfish")

			f.spec.Sensitive = false
			f.options.Declared.ID = handler.Path("/etc")
			f.put("new")
		}, "new", noCopy},
		"a line beside someone's": {func(f *fixture) {
			f.edit("old\nours\n")
			f.write("theirs\nold\nours\n")
		}, "theirs\nold\n", ""},
		"a line that someone has changed": {func(f *fixture) {
			f.edit("ours\n")
			f.write("theirs\n")
		}, "theirs\n", changedSince},
		"a new file that someone has added to": {func(f *fixture) {
			must.NoError(f.t, os.Remove(f.root+file))
			f.edit("ours\n")
			f.write("ours\ntheirs\n")
		}, "theirs\n", ""},
		"upgraded, then repaired": {func(f *fixture) {
			f.put("new")
			f.write("version 2")
			f.options.Repair = true
			f.put("new")
		}, "new", "obsolete"},
		"upgraded, then overwritten by an undo": {func(f *fixture) {
			f.put("new")
			must.NoError(f.t, NoteOverwritten(f.t.Context(), f.tree, file, host.Fingerprint{SHA256: "of version 2"}))
		}, "new", "obsolete"},
		"an undo overwrites another file": {func(f *fixture) {
			f.put("new")
			must.NoError(f.t, NoteOverwritten(f.t.Context(), f.tree, "/other", host.Fingerprint{SHA256: "of version 2"}))
		}, "old\n", ""},
		"reinstalled, then repaired": {func(f *fixture) {
			f.put("new")
			f.write("old\n")
			f.put("new")
		}, "old\n", ""},
		"created, then repaired": {func(f *fixture) {
			must.NoError(f.t, os.Remove(f.root+file))
			f.put("new")
			f.write("theirs")
			f.put("new")
		}, "", ""},
		"a newer version waits beside it": {func(f *fixture) {
			f.put("new")
			contract.Files(file+".rpmnew", "")(f.t, f.root)
		}, "new", "obsolete"},
		"a line that was upgraded, then repaired": {func(f *fixture) {
			f.options.Declared.ID = handler.Part(file, "line", "ours")
			f.edit("ours\n")
			f.write("version 2\n")
			f.options.Repair = true
			f.edit("ours\n")
		}, "ours\n", changedSince},
		"a revoked key": {func(f *fixture) {
			f.write(key)
			f.put("new")
		}, "new", handler.WouldGrant},
		"a revoked line": {func(f *fixture) {
			f.write("old\n" + key)
			f.edit("old\n")
		}, "old\n", handler.WouldGrant},
		"a key that was never revoked": {func(f *fixture) {
			f.write(key)
			f.put(key + "more")
		}, key, ""},
		"huge": {func(f *fixture) {
			must.NoError(f.t, os.Truncate(f.root+file, 1<<40))
			f.put("new")
		}, "new", noCopy},
		"a change without a record": {func(f *fixture) {
			f.ensure(func(*host.Tree, *Change) error { return nil })
		}, "old\n", "cannot undo this change"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			tt.history(f)
			f.expectPruned(tt.kept)

			if got := f.read(); got != tt.want {
				t.Errorf("the file has %.40q, want %q", got, tt.want)
			}
		})
	}
}

func TestRestore_removesOnlyTheEmptyFilesThatKeelCreated(t *testing.T) {
	for _, created := range []bool{false, true} {
		f := newFixture(t)
		f.write("")

		if created {
			must.NoError(t, os.Remove(f.root+file))
		}

		f.edit("ours\n")
		f.expectPruned("")

		if _, err := f.tree.Lstat(file); host.IsMissing(err) != created {
			t.Errorf("created: %t; got %v", created, err)
		}
	}
}

// A setting is a value in the running system.
type setting struct {
	handler.Handler
	value string
	err   error
}

func (s *setting) Observe(context.Context, handler.Request) (declared, observed drift.State, err error) {
	exists := drift.Field{Path: drift.Path{"exists"}, Value: true}
	value := drift.Path{"value"}

	return drift.State{exists, {Path: value, Value: "new"}}, drift.State{exists, {Path: value, Value: s.value}}, s.err
}

// manage makes the object one that is in no file.
func (f *fixture) manage(h handler.Handler) {
	f.spec.Handler = h
	f.options.Declared = handler.Object{
		ID:     handler.Claim{Kind: "setting", Name: "a"},
		Params: map[string]string{"password": "swordfish"},
	}
}

func (f *fixture) set(s *setting, value string) {
	f.ensure(func(*host.Tree, *Change) error {
		s.value = value
		return nil
	})
}

func TestRestore_runsCommandsOnlyIfAllIsIntact(t *testing.T) {
	for name, tt := range map[string]struct {
		setting setting
		content string
		runs    int
	}{
		"intact":           {setting{value: "new"}, "new", 1},
		"another value":    {setting{value: "theirs"}, "new", 0},
		"another file":     {setting{value: "new"}, "theirs", 0},
		"an unknown value": {setting{value: "new", err: fs.ErrPermission}, "new", 0},
	} {
		f := newFixture(t)
		f.manage(&tt.setting)

		f.put("new")
		f.recordCommand()
		f.recordCommand()
		f.write(tt.content)

		if _, err := f.prune(); len(f.ran) != tt.runs || !errors.Is(err, tt.setting.err) {
			t.Errorf("%s: ran %v, with the error %v", name, f.ran, err)
		}
		if len(f.ran) > 0 && !slices.Contains(f.ran[0].Env, handler.PruneVariable+"=1") {
			t.Errorf("%s: the command does not know that it prunes", name)
		}
	}
}

// The caller withholds the output of a command by the type of its error.
func TestRestore_quotesNoOutputThatIsWithheld(t *testing.T) {
	for _, withheld := range []bool{false, true} {
		f := newFixture(t)
		f.spec.WithholdOutput = withheld
		f.runErr = &command.ExitError{Code: 1, Stderr: "swordfish"}
		f.recordCommand()

		if _, err := f.prune(); err == nil || errors.As(err, new(*command.ExitError)) != withheld {
			t.Errorf("withheld: %t; got %v", withheld, err)
		}
	}
}

type restorer struct{ *setting }

func (r restorer) Capture(context.Context, handler.Request) (handler.ObjectState, error) {
	return handler.ObjectState{"value": r.value}, r.err
}

func (r restorer) Restore(_ context.Context, _ handler.Call, states []handler.ObjectState) error {
	r.value = states[0]["value"]
	return nil
}

func (restorer) PreviewPrune(context.Context, handler.Request, []handler.ObjectState) (handler.Preview, error) {
	return handler.Preview{}, nil
}

func TestRestore_returnsToTheFirstState(t *testing.T) {
	for now, want := range map[setting]string{
		{value: "newer"}:                        "old",
		{value: "theirs"}:                       "theirs",
		{value: "newer", err: fs.ErrPermission}: "newer",
	} {
		s := &setting{value: "old"}

		f := newFixture(t)
		f.manage(restorer{s})
		f.set(s, "new")
		f.set(s, "newer")

		*s = now

		if _, err := f.prune(); s.value != want || !errors.Is(err, now.err) {
			t.Errorf("from %+v: got %q, %v, want %q", now, s.value, err, want)
		}
	}
}

type undoer struct{ *setting }

func (u undoer) Undo(context.Context, handler.Call) error {
	u.value = "undone"
	return nil
}

func (undoer) PreviewUndo(context.Context, handler.Request) (handler.Preview, error) {
	return handler.Preview{}, nil
}

func TestRestore_undoesARepairOnlyOfAScript(t *testing.T) {
	for _, tt := range []struct {
		script *handler.Script
		repair bool
		want   string
	}{
		{nil, false, "undone"},
		{nil, true, "new"},
		{&handler.Script{}, true, "undone"},
	} {
		s := &setting{}

		f := newFixture(t)
		f.manage(undoer{s})
		f.options.Declared.Script = tt.script
		f.options.Repair = tt.repair

		f.recordCommand()
		f.set(s, "new")

		if _, err := f.prune(); s.value != tt.want || len(f.ran) > 0 || err != nil {
			t.Errorf("%+v: got %q after %v, with the error %v", tt, s.value, f.ran, err)
		}
	}
}

// A strictEditor rejects every file.
type strictEditor struct {
	handler.Handler
	handler.Checker
}

func (strictEditor) Check(_ context.Context, _ handler.Call, validator, _ string) error {
	return errors.New(validator + " rejects it")
}

func TestRestore_validatesLines(t *testing.T) {
	f := newFixture(t)
	f.spec.Handler = strictEditor{}
	f.options.Declared.Validator = "visudo"
	f.edit("ours\n")

	if _, err := f.prune(); !strings.Contains(fmt.Sprint(err), "visudo rejects it") || f.read() != "ours\n" {
		t.Errorf("got %q, %v", f.read(), err)
	}
}

func TestRestore_canBeRolledBack(t *testing.T) {
	f := newFixture(t)
	f.put("new")

	f.spec.Subject = "a file"

	log := f.tree.UndoLog("/var/lib/keel/undo")
	f.store = Open(f.tree, f.store.executor.WithUndo(log))

	f.expectPruned("")
	must.NoError(t, f.object().Forget(t.Context()))

	if got := f.stored(); got != "" {
		t.Errorf("the inventory still has %q", got)
	}

	records, err := log.Records()
	must.NoError(t, err)

	for _, record := range slices.Backward(records) {
		must.NoError(t, log.Restore(t.Context(), record))
	}

	if condition, err := f.object().Condition(t.Context()); f.read() != "new" || condition != revert.Intact {
		t.Errorf("got %q in condition %d, %v", f.read(), condition, err)
	}
}

func TestChange_storesNoSensitiveParameters(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		f := newFixture(t)
		f.manage(&setting{})
		f.spec.Sensitive = sensitive
		f.put("new")

		if got := f.stored(); strings.Contains(got, "swordfish") == sensitive {
			t.Errorf("sensitive: %t; stored %s", sensitive, got)
		}
	}
}

func TestCopyHistoryTo_keepsThatOfTheSuccessor(t *testing.T) {
	f := newFixture(t)
	f.edit("old\nfirst\n")
	first := f.object()

	f.options.Declared.ID = handler.Part(file, "line", "second")
	f.edit("old\nfirst\nsecond\n")
	must.NoError(t, first.CopyHistoryTo(t.Context(), f.object().id))

	if got := f.object().EditedLines(); !slices.Equal(got, []string{"second"}) {
		t.Errorf("the successor has edited %q", got)
	}
}

func TestStore_damagedIsNotEmpty(t *testing.T) {
	f := newFixture(t)
	contract.Files(listDir+"/a.json", "{", objectDir+"/a.json", "{", objectDir+"/b/records", "{\n")(t, f.root)

	if _, err := f.store.Lists(); err == nil {
		t.Error("no error for a list")
	}

	for _, id := range []string{"a", "b"} {
		if _, err := f.store.Object(id, nil, handler.Request{}); err == nil {
			t.Errorf("no error for the object %s", id)
		}
	}
}

func TestRestore_revertsTheFilesOfAnUndoerToo(t *testing.T) {
	s := &setting{}

	f := newFixture(t)
	f.manage(undoer{s})
	f.put("new")
	f.expectPruned("")

	if s.value != "undone" || f.read() != "old\n" {
		t.Errorf("got the value %q and the file %q", s.value, f.read())
	}
}

func TestFileCondition_attributesOfOtherContent(t *testing.T) {
	after := host.Fingerprint{Mode: 0o640, UID: 1, GID: 1, SHA256: "as found"}
	now := after
	now.SHA256 = "hers"

	for original, want := range map[*host.FileState]revert.Condition{
		{Mode: 0o600, UID: 1, GID: 1}: revert.Intact,
		{Mode: 0o644, UID: 1, GID: 1}: revert.Modified,
		{Mode: 0o604, UID: 1, GID: 1}: revert.Modified,
		{Mode: 0o640, UID: 0, GID: 1}: revert.Modified,
		{Mode: 0o640, UID: 1, GID: 0}: revert.Modified,
	} {
		if got := changeOf([]*host.UndoRecord{{File: original}}, after, now).Compare(now); got != want {
			t.Errorf("%+v: got %d, want %d", original, got, want)
		}
	}
}

func TestObjection_aSymlinkMayLeadToKeys(t *testing.T) {
	link := &host.FileState{Path: []byte("/root/.ssh/authorized_keys"), Link: []byte("/old")}

	removal := revert.Change{Record: &host.UndoRecord{File: link, After: &host.Fingerprint{Absent: true}}}

	f := newFixture(t)
	contract.Files("root/.ssh/config", "")(t, f.root)

	if got, err := f.object().decide(removal); got.Reason != handler.WouldGrant {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestRestore_marksCommandsForTheRunningSystem(t *testing.T) {
	for _, live := range []bool{false, true} {
		f := newFixture(t)
		f.options.Declared.Live = live
		f.recordCommand()
		f.expectPruned("")

		if f.ran[0].Live != live {
			t.Errorf("live: %t; ran %+v", live, f.ran)
		}
	}
}

func TestPreviewOf_showsOnlyPublicText(t *testing.T) {
	for name, tt := range map[string]struct {
		dir       fs.FileMode
		original  fs.FileMode
		current   fs.FileMode
		sensitive bool
	}{
		"public":              {0o755, 0o644, 0o644, false},
		"a private directory": {0o700, 0o644, 0o644, false},
		"a private original":  {0o755, 0o600, 0o644, false},
		"a private file":      {0o755, 0o644, 0o600, false},
		"a file of a group":   {0o755, 0o644, 0o640, false},
		"such an original":    {0o755, 0o640, 0o644, false},
		"such a directory":    {0o750, 0o644, 0o644, false},
		"from a Secret":       {0o755, 0o644, 0o644, true},
	} {
		f := newFixture(t)
		must.NoError(t, os.Chmod(f.root+"/etc", tt.dir))
		must.NoError(t, os.Chmod(f.root+file, tt.original))

		f.spec.Sensitive = tt.sensitive
		f.putWith("new", host.Attr{Mode: &tt.current})
		f.spec.Sensitive = false

		r, err := f.object().Prepare(t.Context(), file, func(files []string) ([]string, error) { return files, nil })
		must.NoError(t, err)

		preview, err := PreviewOf(t.Context(), []*Restoration{r})
		must.NoError(t, err)

		want := ""
		if name == "public" {
			want = "newold\n"
		}

		if texts := preview.Texts[0]; string(texts.Observed)+string(texts.Declared) != want || f.read() != "new" {
			t.Errorf("%s: got %q", name, texts)
		}
	}
}

func (undoer) Params() []handler.Param { return nil }

func (undoer) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{Script: &handler.Script{Text: params["text"]}})
}

func TestSeal_anotherScriptHasNotRun(t *testing.T) {
	for text, want := range map[string]bool{"first": true, "second": false} {
		f := newFixture(t)
		f.spec.Handler = undoer{&setting{}}
		f.options.Declared = handler.Describe(f.spec.Handler, map[string]string{"text": "first"}).Objects[0]
		f.recordCommand()

		f.options.Declared.Script.Text = text

		change, err := f.object().Change(t.Context(), f.options)
		must.NoError(t, err)
		must.NoError(t, change.Seal(t.Context(), false, true))

		if f.object().Ran != want {
			t.Errorf("%s: ran = %t", text, !want)
		}
	}
}

func TestPreviewOf_withholdsTheArgumentsOfASensitiveNodeConfig(t *testing.T) {
	for _, withheld := range []bool{false, true} {
		f := newFixture(t)
		f.spec.WithholdOutput = withheld

		var p Preview
		p.addCommand(&Restoration{Object: f.object()}, []string{"login", "swordfish"})

		if strings.Contains(p.Actions[0], "swordfish") == withheld {
			t.Errorf("withheld: %t; got %q", withheld, p.Actions)
		}
	}
}

func TestPrepare_needsTheClaimsOfOthers(t *testing.T) {
	f := newFixture(t)
	f.put("new")

	_, err := f.object().Prepare(t.Context(), file, func(files []string) ([]string, error) { return files, io.EOF })
	if !errors.Is(err, io.EOF) {
		t.Errorf("got %v", err)
	}
}

func TestRestore_anUnreadableFileIsNotEmpty(t *testing.T) {
	ctx := t.Context()
	f := newFixture(t)
	must.NoError(t, os.Remove(f.root+file))
	f.edit("ours\n")

	r := &Restoration{Object: f.object()}
	must.NoError(t, os.Remove(f.root+file))
	must.NoError(t, os.Symlink("a", f.root+file))

	c := f.store.executor.Call(ctx, f.spec)
	errs := map[string]error{"edit": restoreEdits(ctx, c, []*Restoration{r})}

	_, errs["access"] = r.decide(r.Edits[0].change())
	_, errs["preview"] = PreviewOf(ctx, []*Restoration{r})
	errs["removal"] = r.removeEmptyFiles(ctx, c)

	for name, err := range errs {
		if err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

// overtakenEditor lets someone write while it validates.
type overtakenEditor struct {
	strictEditor

	write func(string)
}

func (e overtakenEditor) Check(context.Context, handler.Call, string, string) error {
	e.write("ours\ntheirs\n")
	return nil
}

func TestRestore_overwritesNoConcurrentEdit(t *testing.T) {
	f := newFixture(t)
	f.spec.Handler = overtakenEditor{write: f.write}
	f.options.Declared.Validator = "visudo"
	f.edit("ours\n")

	if _, err := f.prune(); err == nil || f.read() != "ours\ntheirs\n" {
		t.Errorf("got %q, %v", f.read(), err)
	}
}

func TestChange_needsTheEarlierState(t *testing.T) {
	f := newFixture(t)
	f.manage(restorer{&setting{err: io.EOF}})

	if _, err := f.object().Change(t.Context(), f.options); !errors.Is(err, io.EOF) {
		t.Errorf("got %v", err)
	}
}

func TestChange_copiesNoFileThatMayHaveASecret(t *testing.T) {
	f := newFixture(t)
	contract.Files(objectDir+"/"+IDOf(handler.Path(file))+".json", "{")(t, f.root)

	f.options.Declared.ID = handler.Path("/etc")
	f.put("new")
	f.expectPruned("no copy")
}

func TestChange_remembersASecretAndStoresNoContent(t *testing.T) {
	f := newFixture(t)
	f.options.Declared.Params = map[string]string{"content": "swordfish"}

	for _, sensitive := range []bool{true, false} {
		f.spec.Sensitive = sensitive
		f.put(fmt.Sprint(sensitive))

		if o := f.object(); !o.Secret || o.Params != nil {
			t.Errorf("sensitive: %t; got %t, %v", sensitive, o.Secret, o.Params)
		}
	}
}

func TestSeal_adoptsNoChangeOfSomeoneElse(t *testing.T) {
	f := newFixture(t)
	f.put("new")
	f.write("theirs")
	f.ensure(func(*host.Tree, *Change) error { return nil })
	f.expectPruned("someone has changed it")

	s := &setting{value: "old"}
	f.manage(restorer{s})
	f.set(s, "new")
	s.value = "theirs"

	failed, err := f.object().Change(t.Context(), f.options)
	must.NoError(t, err)
	must.NoError(t, failed.Seal(t.Context(), false, false))
	f.expectPruned("someone has changed it")
}

func TestRestore_undoesOnlyAScriptThatHasSucceeded(t *testing.T) {
	for runs, want := range map[string]string{
		"failed":           "",
		"failed failed":    "",
		"failed skipped":   "",
		"failed succeeded": "undone",
		"succeeded failed": "undone",
	} {
		s := &setting{}

		f := newFixture(t)
		f.spec.Handler = undoer{s}
		f.options.Declared = handler.Describe(f.spec.Handler, map[string]string{"text": "createdb"}).Objects[0]

		for run := range strings.FieldsSeq(runs) {
			change, err := f.object().Change(t.Context(), f.options)
			must.NoError(t, err)
			must.NoError(t, change.Seal(t.Context(), run != "skipped", run != "failed"))
		}

		if kept, err := f.prune(); s.value != want || (kept == "") == (want == "") {
			t.Errorf("%s: got %q, kept %q, %v", runs, s.value, kept, err)
		}
	}
}

func (f *fixture) putAt(name, content string) {
	f.ensure(func(tree *host.Tree, _ *Change) error {
		_, err := tree.Put(f.t.Context(), name, strings.NewReader(content), host.Attr{})
		return err
	})
}

func (f *fixture) chmod(mode fs.FileMode) {
	f.ensure(func(tree *host.Tree, _ *Change) error {
		_, err := tree.Chattr(file, host.Attr{Mode: &mode})
		return err
	})
}

func TestRestore_afterSeveralChanges(t *testing.T) {
	for name, tt := range map[string]struct {
		history func(*fixture)
		want    string
		kept    string
	}{
		"one of two files is changed": {func(f *fixture) {
			f.put("new")
			f.putAt("/etc/b", "new")
			f.write("theirs")
		}, "theirs", changedSince},
		"the other one is": {func(f *fixture) {
			f.put("new")
			f.putAt("/etc/b", "new")
			contract.Files("/etc/b", "theirs")(f.t, f.root)
		}, "old\n", changedSince},
		"a new file denies access": {func(f *fixture) {
			f.putAt("/etc/sshd_config", "DenyUsers eve\n")
		}, "old\n", handler.WouldGrant},
		"the mode, then the content": {func(f *fixture) {
			f.chmod(0o644 | 0o100)
			f.putWith("new", host.Attr{Mode: new(fs.FileMode(0o644))})
		}, "old\n", ""},
		"the mode, then someone's": {func(f *fixture) {
			f.chmod(0o664)
			must.NoError(f.t, os.Chmod(f.root+file, 0o775))
		}, "old\n", changedSince},
		"a line, twice": {func(f *fixture) {
			f.edit("first\n")
			f.edit("second\n")
		}, "old\n", ""},
		"an edit whose file is gone": {func(f *fixture) {
			f.edit("ours\n")
			must.NoError(f.t, os.Remove(f.root+file))
		}, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			tt.history(f)
			f.expectPruned(tt.kept)

			if got := f.read(); got != tt.want {
				t.Errorf("the file has %q, want %q", got, tt.want)
			}
		})
	}
}

func TestRestore_undoesNothingThatHasNotRun(t *testing.T) {
	s := &setting{}

	f := newFixture(t)
	f.put("new")
	f.spec.Handler = undoer{s}

	if f.expectPruned(""); s.value != "" {
		t.Error("its undo has run")
	}
}

func TestRestore_knowsTheNewVersionsOfEachPackageManager(t *testing.T) {
	f := newFixture(t)
	f.put("new")

	for _, suffix := range []string{".dpkg-dist", ".ucf-dist", ".pacnew", ".apk-new", ".pkgnew"} {
		contract.Files(file+suffix, "")(t, f.root)
		f.expectPruned(file + suffix)
		must.NoError(t, os.Remove(f.root+file+suffix))
	}
}

func TestEditsGrantAccess_checksEachFile(t *testing.T) {
	o := newFixture(t).object()
	o.Edits = []edit{
		{Path: []byte("/gone")},
		{Path: []byte(file), Before: []byte("old\n" + key), After: []byte("old\n")},
	}

	if r, err := o.Prepare(t.Context(), file, nil); err != nil || r.Acts() || r.Kept[0] != file+": "+handler.WouldGrant {
		t.Errorf("got %+v, %v", r, err)
	}
}

func TestNoteVersion_noticesAnotherSymlink(t *testing.T) {
	records := []*host.UndoRecord{{File: &host.FileState{Path: []byte(file), Link: []byte("original")}}}
	sealed := map[string]host.Fingerprint{file: {Link: []byte("ours")}}

	for target, obsolete := range map[string]bool{"original": false, "ours": false, "theirs": true} {
		o := newFixture(t).object()
		must.NoError(t, o.noteVersion(t.Context(), records, sealed, host.Fingerprint{Link: []byte(target)}))

		if hasPath(o.Obsolete, file) != obsolete {
			t.Errorf("%s: got %q", target, o.Obsolete)
		}
	}
}

func TestIDOf_tellsObjectsApart(t *testing.T) {
	for _, other := range []handler.Claim{
		handler.Part("/b", "line", "x"),
		handler.Part("/a", "block", "x"),
		handler.Part("/a", "line", "y"),
	} {
		if IDOf(other) == IDOf(handler.Part("/a", "line", "x")) {
			t.Errorf("%v shares the history of another object", other)
		}
	}
}

// Pruning would remove a part that was captured as absent.
func TestChange_anUnreadablePartIsNotAbsent(t *testing.T) {
	f := newFixture(t)
	f.spec.Handler = files.Keys{}
	contract.Files("directory.json/x", "", "broken.json", "{")(t, f.root)

	for name, wantErr := range map[string]bool{"/directory.json": true, "/broken.json": true, "/missing.json": false} {
		f.options.Declared.Params = map[string]string{"path": name, "set": "a = 1"}

		if _, err := f.object().Change(t.Context(), f.options); (err != nil) != wantErr {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestRestore_keepsAFileWhoseOriginalIsRejected(t *testing.T) {
	f := newFixture(t)
	f.spec.Handler = strictEditor{}
	f.putWith("new", host.Attr{Reversal: &host.Reversal{Validator: "visudo"}})

	if f.expectPruned("visudo rejects it"); f.read() != "new" {
		t.Errorf("got %q", f.read())
	}
}

type superseder struct {
	*setting
	isSuperseded bool
}

func (s superseder) IsSuperseded(handler.Request) (bool, error) { return s.isSuperseded, nil }

func TestRestore_leavesASettingThatAnotherFileAsksFor(t *testing.T) {
	for isSuperseded, wantCommands := range map[bool]int{false: 1, true: 0} {
		f := newFixture(t)
		f.manage(superseder{&setting{value: "new"}, isSuperseded})
		f.recordCommand()

		if f.expectPruned(""); len(f.ran) != wantCommands {
			t.Errorf("superseded: %t; ran %v", isSuperseded, f.ran)
		}
	}
}

func TestDecline_keepsTheWholeObject(t *testing.T) {
	r := new(Object).Repeat("/etc/a", "")
	r.Ran = true
	r.Decline("a package needs it")

	if r.Acts() || !r.Stays() {
		t.Errorf("acts: %t, stays: %t", r.Acts(), r.Stays())
	}
}

func TestRestoration_MayRedirectPaths(t *testing.T) {
	for name, tt := range map[string]struct {
		afterwards func(*fixture)
		want       bool
	}{
		"an edit of a regular file": {afterwards: func(*fixture) {}},
		"an edit beside a command":  {afterwards: (*fixture).recordCommand, want: true},
		"an edit of what is now a symlink": {want: true, afterwards: func(f *fixture) {
			must.NoError(f.t, os.Rename(f.root+file, f.root+"/etc/b"))
			must.NoError(f.t, os.Symlink("b", f.root+file))
		}},
	} {
		f := newFixture(t)
		f.edit("old\nnew\n")
		tt.afterwards(f)

		r, err := f.object().Prepare(t.Context(), file, func(files []string) ([]string, error) { return files, nil })
		must.NoError(t, err)

		if got := r.MayRedirectPaths(func(string) bool { return true }); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
