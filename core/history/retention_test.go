package history

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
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
