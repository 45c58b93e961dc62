package history

import (
	"fmt"
	"os"
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
)

func (f *fixture) recording(r host.UndoRecord) func(host.Recorder) error {
	return func(to host.Recorder) error { return to.Record(f.T.Context(), host.Change{UndoRecord: r}) }
}

func shellChange(from, to string) host.UndoRecord {
	return host.UndoRecord{Account: &host.AccountState{
		Kind:   "user",
		Name:   "ops",
		Before: map[string]string{"shell": from},
		After:  map[string]string{"shell": to},
	}}
}

func TestClose_keepsARetryThatHasDoneMore(t *testing.T) {
	for _, records := range [][2]host.UndoRecord{
		{shellChange("a", "b"), shellChange("b", "c")},
		{{Irreversible: "package a"}, {Irreversible: "package b"}},
	} {
		f := newFixture(t)
		f.entry(Document{Name: "a", Result: Failed}, f.recording(records[0]))
		f.entry(Document{Name: "a", Result: Failed, RetryOf: 1}, f.recording(records[1]))
		f.expectNumbers("[2 1]")
	}
}

func TestClose_keepsAnEntryWhoseLogIsDamaged(t *testing.T) {
	f := newFixture(t)

	w := f.store.Write(Entry{})
	f.Must(f.Put(as(change, w), "/etc/a", ""))
	f.Write(f.store.Log(1).RecordsPath(), "x\n")

	f.ExpectError(w.Close(t.Context(), new(change)), "damaged")
	f.expectNumbers("[1]")
}

func TestClose_listsWhatFailedBesideAChange(t *testing.T) {
	for _, tt := range []struct {
		agent  bool
		result Result
		want   int
	}{
		{false, Applied, 2},
		{false, Failed, 2},
		{false, RolledBack, 1},
		{false, Undone, 1},
		{true, Applied, 1},
	} {
		f := newFixture(t)

		w := f.store.Write(Entry{Agent: tt.agent})
		f.Must(f.Put(as(change, w), "/etc/a", ""))
		f.Must(w.Close(t.Context(), &Document{Name: "a", Result: tt.result}, &Document{Name: "b", Result: Failed}, &Document{Name: "c"}))

		if len(w.Documents) != tt.want {
			t.Errorf("%+v: got %d documents", tt, len(w.Documents))
		}
	}
}

func TestEffects(t *testing.T) {
	own := &host.FileState{Path: []byte("/var/lib/keel/own")}

	for name, tt := range map[string]struct {
		records []*host.UndoRecord
		want    int
	}{
		"withdrawn":          {[]*host.UndoRecord{{Irreversible: "a", Void: true}}, 0},
		"bookkeeping":        {[]*host.UndoRecord{{File: own}}, 0},
		"a setting of Keel":  {[]*host.UndoRecord{{File: own, Subject: "a"}}, 1},
		"an account":         {[]*host.UndoRecord{new(shellChange("a", "b"))}, 1},
		"an account returns": {[]*host.UndoRecord{new(shellChange("a", "b")), new(shellChange("b", "a"))}, 0},
	} {
		if got := Effects(tt.records)[""]; len(got) != tt.want {
			t.Errorf("%s: got %d effects", name, len(got))
		}
	}
}

func TestStore_unreadableIsNotEmpty(t *testing.T) {
	f := newFixture(t)
	f.add(change, change)

	f.Replace(dirOf(2)+entryFile, `"number":2`, `"number":1`)
	f.Replace(dirOf(1)+entryFile, `"documents":[`, `"documents":[null,`)

	for _, err := range f.store.All() {
		f.ExpectError(err, "is unreadable")
	}

	f.Must(os.RemoveAll(f.Root + Dir))
	f.Must(os.Symlink("history", f.Root+Dir))

	_, err := f.store.numbers()
	f.ExpectError(err, "history")
}

func TestReopen_onlyAChangeAndItsRetries(t *testing.T) {
	f := newFixture(t)
	f.add(Document{Name: "a", Result: PartlyUndone}, Document{Name: "b", Result: Undone, RetryOf: 1}, Document{Name: "c", Result: Undone})

	f.Must(f.store.Reopen(t.Context(), 0))
	f.Must(f.store.Reopen(t.Context(), 1))

	latest := f.store.Latest()
	if got := fmt.Sprintln(latest["a"].Result, latest["b"].Result, latest["c"].Result); got != "applied applied undone\n" {
		t.Errorf("got %s", got)
	}
}

func TestSetResults_leavesARunningChangeToItsProcess(t *testing.T) {
	f := newFixture(t)

	w := f.store.Write(Entry{})
	f.Must(f.Put(as(change, w), "/etc/a", ""))
	defer w.unlock()

	f.Must(f.store.SetResults(t.Context(), map[Part]Result{{Number: 1, Document: "a"}: Undone}))

	if got := f.store.Latest()["a"].Result; got != Running {
		t.Errorf("got %s", got)
	}
}

func TestDocument_hidesTheLogsOfSharedUnits(t *testing.T) {
	for _, quiet := range []bool{false, true} {
		if got := (&Document{QuietUnits: quiet}).HidesOutput(); got != quiet {
			t.Errorf("quiet: %t; got %t", quiet, got)
		}
	}
}

func TestClose_keepsAPrivateEntryForARetryThatWritesAFile(t *testing.T) {
	f := newFixture(t)
	f.add(Document{Name: "a", Result: Failed}, Document{Name: "a", Result: Failed, RetryOf: 1})
	f.expectNumbers("[2 1]")

	for _, name := range []string{indexFile, dirOf(2), dirOf(2) + entryFile} {
		if info, err := f.Tree.Stat(name); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%s: got %v, %v", name, info.Mode(), err)
		}
	}
}

func TestDocument_withoutADigestIsNoRepair(t *testing.T) {
	var d Document
	if d.Follow(&Document{Result: Applied}, 1); d.Repair {
		t.Error("it would be trimmed as routine")
	}
}

func TestResolve_completesAnInterruptedChange(t *testing.T) {
	h := hosttest.New(t)
	store := Open(h.Tree)

	w := store.Write(Entry{})
	h.Must(w.Record(t.Context(), host.Change{UndoRecord: host.UndoRecord{Irreversible: "x", Source: []byte(`{"name":"a"}`)}}))
	w.unlock() // as a kill does

	for _, step := range []Document{{Name: "other", Result: Interrupted}, {Name: "a", Result: Applied}} {
		if h.Must(store.Resolve(t.Context(), []string{step.Name})); store.Latest()["a"].Result != step.Result {
			t.Errorf("after %s: got %s", step.Name, store.Latest()["a"].Result)
		}
	}
}

func TestNoteRollback_thatIsIncompleteMayHaveStoppedAnyUnit(t *testing.T) {
	d := Document{Running: []string{"a.service"}}

	if d.NoteRollback(PartlyUndone, "a.service: it does not start"); len(d.LeftDown()) != 1 {
		t.Errorf("got %+v", d)
	}
}
