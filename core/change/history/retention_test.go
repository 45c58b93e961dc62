package history

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/statetest"
)

var secret = Document{Name: "a", Sensitive: true}

func (f *fixture) expectCopy(number int, text string, want bool) {
	f.T.Helper()

	if copies := f.Read(dirOf(number) + "/content"); strings.Contains(copies, text) != want {
		f.T.Errorf("change %d has %q; want %q in it: %t", number, copies, text, want)
	}
}

func TestClose_erasesTheCopiesOfAFileThatBecomesASecret(t *testing.T) {
	f := newFixture(t)

	f.add(change)
	f.expectCopy(1, "text1", true)

	f.add(secret)
	f.expectCopy(1, "text1", false)
}

func TestClose_erasesNoOtherCopy(t *testing.T) {
	f := newFixture(t)
	f.Write("/etc/b", "by hand")

	f.entry(repair, func(r host.Recorder) error { return f.Put(r, "/etc/b", "") })
	f.add(secret, secret)
	f.entry(secret, func(r host.Recorder) error {
		_, err := f.Tree.WithUndo(t.Context(), r).Chattr("/etc/a", host.Attr{Mode: new(fs.FileMode(0o400))})
		return err
	})

	f.expectCopy(1, "by hand", true)
	f.expectCopy(3, "text1", true)

	if paths, _ := f.store.SecretPaths(); len(paths) != 1 {
		t.Errorf("it hides %q", paths)
	}
}

func TestTrim_removesDamagedEntriesInTheirTurn(t *testing.T) {
	f := newFixture(t)
	f.add(change, change, Document{Name: "a", Result: Failed})

	f.Write(dirOf(1)+entryFile, "{")
	f.Must(os.Remove(f.Root + dirOf(2) + entryFile))

	f.store.Limits.Changes = 1
	f.store.Limits.Routine = 0
	f.add(change)
	f.expectNumbers("[4 3]")
}

func TestTrim_evaluatesAnEntryByAllItsDocuments(t *testing.T) {
	for second, want := range map[*Document]string{
		{Name: "b", Repair: true}:                "[2]",
		{Name: "b", Repair: true, Watchdog: "w"}: "[2 1]",
		{Name: "b", Result: Applied}:             "[2 1]",
		{Name: "b", Result: PartlyUndone}:        "[2 1]",
	} {
		f := newFixture(t)
		f.store.Limits.Routine = 0

		w := f.store.Write(Entry{})
		f.Must(f.Put(as(repair, w), "/etc/a", ""))
		f.Must(f.Put(as(*second, w), "/etc/b", ""))
		f.Must(w.Close(t.Context(), new(repair), second))

		f.add(change)
		f.expectNumbers(want)
	}
}

func TestSecretPaths_outliveTheirEntries(t *testing.T) {
	f := newFixture(t)
	f.store.Limits.Changes = 0
	f.add(secret, change)
	f.expectNumbers("[2]")

	if paths, err := f.store.SecretPaths(); !slices.Equal(paths, []string{"/etc/a"}) || err != nil {
		t.Errorf("got %q, %v", paths, err)
	}

	statetest.PutNewer(t, f.Root+indexFile)

	_, err := f.store.SecretPaths()
	statetest.ExpectNewer(t, err)
}

func TestTrim_sparesAnEntryThatCannotBeRead(t *testing.T) {
	f := newFixture(t)
	f.add(change, change)

	entry := f.Root + dirOf(1) + entryFile
	f.Must(os.Remove(entry))
	f.Must(os.Symlink("."+entryFile, entry)) // a loop fails for root too

	f.store.Limits.Changes = 0
	f.add(change)
	f.expectNumbers("[3 1]")
}
