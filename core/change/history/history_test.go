package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/statetest"
)

type fixture struct {
	*hosttest.Fake
	store *Store
	count int
}

func newFixture(t *testing.T) *fixture {
	h := hosttest.New(t)
	return &fixture{Fake: h, store: Open(h.Tree)}
}

func as(d Document, w *Writer) host.Recorder {
	return host.RecorderFunc(func(ctx context.Context, c host.Change) error {
		c.Document = d.Name
		c.Secret = d.Sensitive
		c.Source, _ = json.Marshal(d)

		return w.Record(ctx, c)
	})
}

func (f *fixture) entry(d Document, change func(host.Recorder) error) int {
	w := f.store.Write(Entry{})
	f.Must(change(as(d, w)))
	f.Must(w.Close(f.T.Context(), &d))

	return w.Number
}

// add writes /etc/a once for each document.
func (f *fixture) add(documents ...Document) {
	for _, d := range documents {
		f.count++
		f.entry(d, func(r host.Recorder) error { return f.Put(r, "/etc/a", fmt.Sprint("text", f.count)) })
	}
}

func (f *fixture) expectNumbers(want string) {
	f.T.Helper()

	if numbers, err := f.store.numbers(); fmt.Sprint(numbers) != want {
		f.T.Errorf("the history has %v, want %s (%v)", numbers, want, err)
	}
}

var (
	change = Document{Name: "a", Result: Applied}
	repair = Document{Name: "a", Result: Applied, Repair: true}
)

func TestTrim_routinePushesOutOnlyItself(t *testing.T) {
	for _, routine := range []Document{repair, {Name: "a", Result: Failed, RetryOf: 1}, {Name: "a", Result: RolledBack}} {
		f := newFixture(t)
		f.store.Limits.Changes = 2
		f.store.Limits.Routine = 2

		f.add(change, Document{Name: "a", Result: Applied, RetryOf: 1}, Document{Name: "b", Repair: true}, routine, routine, routine, routine)
		f.expectNumbers("[7 6 3 2 1]")

		f.add(change, change)
		f.expectNumbers("[9 8 7 3 2]")
	}
}

func TestTrim_bySize(t *testing.T) {
	f := newFixture(t)
	f.add(change, change, repair)
	f.store.Limits.Bytes = f.store.sizeOf(1) + f.store.sizeOf(2) + 100

	f.add(change)
	f.expectNumbers("[4 2 1]")

	f.store.Limits.Bytes = 1
	f.add(change)
	f.expectNumbers("[5]")
}

func TestTrim_sparesWhatIsUndecidedOrUnknown(t *testing.T) {
	f := newFixture(t)
	f.add(change, Document{Name: "a", Watchdog: "w"})
	statetest.PutNewer(t, f.Root+dirOf(1)+entryFile)

	running := f.store.Write(Entry{})
	f.Must(f.Put(as(change, running), "/etc/b", ""))

	f.store.Limits.Changes = 0
	f.add(change, change)
	f.expectNumbers("[5 3 2 1]")

	for _, want := range []Result{Running, Interrupted} {
		if e, err := f.store.Load(3); err != nil || e.Documents[0].Result != want {
			t.Errorf("got %+v, %v, want %s", e.Documents, err, want)
		}

		running.unlock()
	}
}

func TestClose_leavesNoEntryWithoutSomethingNew(t *testing.T) {
	f := newFixture(t)
	run := func(name string) func(host.Recorder) error {
		return func(r host.Recorder) error {
			return r.Record(t.Context(), host.Change{UndoRecord: host.UndoRecord{Command: []string{name}}})
		}
	}

	retry := Document{Name: "a", Result: Failed, RetryOf: 1}
	f.Write("/etc/a", "old")

	got := fmt.Sprint(
		f.entry(Document{Name: "a", Result: Failed}, run("x")),
		f.entry(retry, run("x")),
		f.entry(retry, run("y")),
		f.entry(Document{Name: "a", Result: Applied, RetryOf: 1}, run("x")),
		f.entry(change, func(r host.Recorder) error {
			f.Must(f.Put(r, "/etc/a", "new"))
			return f.Put(r, "/etc/a", "old")
		}),
	)

	if first, _ := f.store.Load(1); got != "1 0 2 3 0" || first.Retries != 1 {
		t.Errorf("got the numbers %s, and %d retries", got, first.Retries)
	}
}

func TestStore_survivesDamage(t *testing.T) {
	f := newFixture(t)
	f.add(change, change, change, change)

	f.Write(dirOf(2)+entryFile, "{")
	f.Write(dirOf(3)+entryFile, f.Read(dirOf(1)+entryFile))
	f.Must(os.RemoveAll(f.Root + dirOf(4)))

	for e, err := range f.store.All() {
		if (err == nil) != (e.Number == 1) {
			t.Errorf("change %d: %v", e.Number, err)
		}
	}

	_, err := f.store.Records(4)
	f.ExpectError(err, "change 4 is damaged")

	f.add(change)
	f.Write(indexFile, "{")
	f.add(change)
	f.expectNumbers("[6 5 3 2 1]")

	if info, err := os.Stat(f.Root + Dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the history is not private: %v", err)
	}
}

func TestClose_keepsOnlyTheLastValueOfASecret(t *testing.T) {
	f := newFixture(t)
	copies := func() (all string) {
		for e := range f.store.All() {
			all += strings.ReplaceAll(f.Read(dirOf(e.Number)+"/content"), "\x00", "")
		}

		return all
	}

	f.add(secret, secret, secret)

	if paths, _ := f.store.SecretPaths(); copies() != "text2" || len(paths) != 1 {
		t.Errorf("it has %q of %q", copies(), paths)
	}

	repaired := Document{Name: "a", Sensitive: true, Repair: true}
	f.add(repaired, repaired)

	if copies() != "text4text2" {
		t.Errorf("after two repairs it has %q, want the last edit and the value before the rotation", copies())
	}

	f.entry(change, func(r host.Recorder) error {
		_, err := f.Tree.WithUndo(t.Context(), r).Remove("/etc/a")
		return err
	})

	if copies() != "" {
		t.Errorf("after the removal it has %q", copies())
	}

	f.Write(indexFile, "{")

	if paths, _ := f.store.SecretPaths(); len(paths) != 1 {
		t.Errorf("without the index, it hides %q", paths)
	}
}

func TestClose_erasesOldCopiesOfKeelsFilesForASensitiveDocument(t *testing.T) {
	const own = "/var/lib/keel/own"

	for _, sensitive := range []bool{false, true} {
		f := newFixture(t)
		d := Document{Name: "a", Sensitive: sensitive}
		f.Write(own, "hunter2")

		for _, content := range []string{"second", "third"} {
			w := f.store.Write(Entry{})

			// A transaction never marks the records of Keel's own files as secret.
			unmarked := host.RecorderFunc(func(ctx context.Context, c host.Change) error {
				c.Document = d.Name
				c.Source, _ = json.Marshal(d)

				return w.Record(ctx, c)
			})

			f.Must(f.Tree.Preserve(t.Context(), unmarked, host.Replace, own))
			f.Write(own, content)
			f.Must(f.Put(as(d, w), "/etc/a", content))
			f.Must(w.Close(t.Context(), &d))
		}

		if copies := f.Read(dirOf(1) + "/content"); strings.Contains(copies, "hunter2") == sensitive {
			t.Errorf("sensitive is %t, and the first change has %q", sensitive, copies)
		}
	}
}

func TestSettle_ofAnUndoReopensItsChange(t *testing.T) {
	f := newFixture(t)
	f.add(Document{Name: "a", Result: Undone}, Document{Name: "b", Result: Applied, Watchdog: "other"})

	records, _ := f.store.Records(1)
	f.Must(records[0].Log().SetDone(t.Context(), true, records...))

	undo := Document{Name: "undo", Watchdog: "w"}
	w := f.store.Write(Entry{Undoes: 1})
	f.Must(f.Put(as(undo, w), "/etc/a", ""))
	f.Must(w.Close(t.Context(), &undo))
	f.Must(f.store.Settle(t.Context(), "w", RolledBack, "a test", ""))

	latest := f.store.Latest()
	records, _ = f.store.Records(1)

	if latest["a"].State() != Applied || latest["b"].State() != Unconfirmed || latest["undo"].State() != RolledBack || records[0].Done {
		t.Errorf("got %+v, %+v and %+v", latest["a"].Document, latest["b"].Document, latest["undo"].Document)
	}
}

func TestDocument_Follow(t *testing.T) {
	for latest, want := range map[*Document]string{
		{Digest: "other", Result: Applied}:        "false 0",
		{Digest: "d", Result: Undone}:             "false 0",
		{Digest: "d", Result: Applied}:            "true 0",
		{Digest: "d", Result: Interrupted}:        "false 7",
		{Digest: "d", Result: Failed, RetryOf: 3}: "false 3",
	} {
		d := Document{Digest: "d"}

		if d.Follow(latest, 7); fmt.Sprint(d.Repair, d.RetryOf) != want {
			t.Errorf("after %+v: got %+v", latest, d)
		}
	}
}

func TestDocumentsOf_takesAnUnreadableOneForSensitive(t *testing.T) {
	if all := DocumentsOf([]*host.UndoRecord{{Source: []byte("7")}}); !all[0].HidesOutput() {
		t.Errorf("got %+v", all[0])
	}
}

func TestStore_storedFormat(t *testing.T) {
	statetest.Check(t, "node-agent", indexFile, format(), index{Last: 2, Secrets: []string{"/etc/token"},
		Attempt: Attempt{After: 2, Continues: 1}, Unresolved: []string{"motd"}})
	statetest.Check(t, "node-agent", dirOf(2)+entryFile, format(), Entry{
		Number:  2,
		Time:    time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		User:    "ops",
		Command: "keel apply",
		Agent:   true,
		Records: 4,
		Live:    true,
		Undoes:  1,
		Retries: 3,
		Documents: []*Document{{
			Name:          "motd",
			Source:        "motd.yaml",
			Digest:        "0f",
			Sensitive:     true,
			Redacted:      true,
			AllowLockout:  true,
			AffectsAccess: true,
			Units:         restart.Units{Restart: []string{"a.service"}, Reload: []string{"b.service"}},
			Running:       []string{"a.service"},
			Stopped:       []string{"a.service"},
			Failed:        []string{"b.service"},
			Window:        time.Second,
			QuietUnits:    true,
			Journals:      []string{"/var/lib/keel/restart/motd.json"},
			Result:        Failed,
			Error:         "a.service failed",
			Left:          "cannot be undone: command",
			Watchdog:      "motd",
			Repair:        true,
			RetryOf:       1,
			HealthChecks: &HealthChecks{
				Checks:           []string{"true"},
				Dependent:        []string{"true"},
				Required:         []string{"a.service"},
				MinReady:         time.Second,
				UnhealthyTimeout: time.Minute,
				Deadline:         time.Hour,
				Paused:           true,
				Drains:           true,
			},
		}},
	})
}

func TestRecords_noticesThatTheLastOnesAreMissing(t *testing.T) {
	f := newFixture(t)
	f.entry(change, func(r host.Recorder) error { return errors.Join(f.Put(r, "/a", ""), f.Put(r, "/b", "")) })

	file := f.store.Log(1).RecordsPath()
	f.Write(file, strings.SplitAfter(f.Read(file), "\n")[0])

	_, err := f.store.Records(1)
	f.ExpectError(err, "no records after number 1")
}

func TestNoteUnchanged_isAnAttemptUnlessItRepeatsTheNewestChange(t *testing.T) {
	for documents, want := range map[string]int{"": 0, "a": 0, "a other": 0, "other": 1} {
		f := newFixture(t)
		f.add(change)
		f.Must(f.store.NoteUnchanged(t.Context(), strings.Fields(documents)))

		if got, err := f.store.LastAttempt(); got.After != want {
			t.Errorf("%q: got %+v, %v", documents, got, err)
		}
	}
}

func TestNoteLeft_makesTheDocumentUnresolved(t *testing.T) {
	h := hosttest.New(t)
	store := Open(h.Tree)

	w := store.Write(Entry{})
	h.Must(w.Record(t.Context(), host.Change{UndoRecord: host.UndoRecord{Document: "a", Irreversible: "a script"}}))
	h.Must(w.Close(t.Context(), &Document{Name: "a", Result: Applied}))
	h.Must(store.NoteLeft(t.Context(), map[Part]string{{Number: 1, Document: "a"}: "a script"}))

	if unresolved, err := store.Unresolved(); err != nil || len(unresolved) != 1 {
		t.Errorf("got %q, %v", unresolved, err)
	}
}
