package host

import (
	"io/fs"
	"os"
	"testing"
)

// sealedChange adds a line to /a, and returns the log and its sealed record.
func sealedChange(t *testing.T, root string, shared bool) (*UndoLog, *UndoRecord) {
	t.Helper()

	create(t, root+"/a", "old\n", 0o644)
	log := openTree(t, root).UndoLog("/var/lib/keel/undo")
	must(t, log.Save(t.Context(), "/a"))
	must(t, os.WriteFile(root+"/a", []byte("old\nnew\n"), 0o644))
	must(t, log.Seal(t.Context(), shared))

	records, err := log.Records()
	must(t, err)

	return log, records[0]
}

func TestUndoLog_Since_noticesLaterChanges(t *testing.T) {
	for _, tt := range []struct {
		name    string
		shared  bool
		content string
		mode    fs.FileMode
		want    Divergence
	}{
		{"as Keel left it", false, "old\nnew\n", 0o644, Untouched},
		{"as it was before", false, "old\n", 0o644, Untouched},
		{"edited", false, "old\nnew\nmore\n", 0o644, Conflicting},
		{"made private", false, "old\nnew\n", 0o600, Conflicting},
		{"shared and edited", true, "old\nnew\nmore\n", 0o644, Mergeable},
		{"shared and made private", true, "old\nnew\nmore\n", 0o600, Conflicting},
		{"Keel's line is edited", true, "old\nnewer\n", 0o644, Conflicting},
	} {
		root := t.TempDir()
		log, record := sealedChange(t, root, tt.shared)

		must(t, os.WriteFile(root+"/a", []byte(tt.content), 0))
		must(t, os.Chmod(root+"/a", tt.mode))
		must(t, log.Seal(t.Context(), tt.shared)) // must not adopt the change

		if got, err := log.Since(record); got != tt.want || err != nil {
			t.Errorf("%s: got %d, %v; want %d", tt.name, got, err, tt.want)
		}
	}
}

func TestUndoLog_Since_conflictsWithoutItsSeal(t *testing.T) {
	for name, damage := range map[string]func(string) error{
		"missing": os.Remove,
		"corrupt": func(file string) error { return os.Truncate(file, 1) },
	} {
		root := t.TempDir()
		log, record := sealedChange(t, root, true)
		must(t, damage(root+log.path(record.number, ".after")))

		if got, err := log.Since(record); got != Conflicting {
			t.Errorf("%s: got %d, %v", name, got, err)
		}
	}
}

func TestUndoLog_keepsItsCopiesPrivate(t *testing.T) {
	root := t.TempDir()
	log, record := sealedChange(t, root, true)

	for _, name := range []string{log.dir, log.path(record.number, ".old"), log.path(record.number, ".new"), log.path(record.number, ".json")} {
		info, err := os.Stat(root + name)
		must(t, err)

		if info.Mode()&0o077 != 0 {
			t.Errorf("%s has the mode %s", name, info.Mode())
		}
	}
}

func TestFingerprint_Equal_comparesEachField(t *testing.T) {
	for _, other := range []Fingerprint{{Absent: true}, {Mode: 1}, {UID: 1}, {GID: 1}, {Link: []byte("a")}, {SHA256: "a"}} {
		if same := other; other.Equal(Fingerprint{}) || !other.Equal(same) {
			t.Errorf("%+v is compared wrongly", other)
		}
	}
}
