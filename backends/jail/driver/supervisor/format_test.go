package supervisor

import (
	"os"
	"testing"

	"github.com/tlspu/keel/core/statefile"
)

// testdata/state-v1 is a directory in the current format.
func TestOpen_readsVersion1(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/state-v1")); err != nil {
		t.Fatal(err)
	}

	r, err := Open(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()

	runs, err := r.List()
	run := runs["keel-web"]
	if err != nil || len(runs) != 1 || run.PID == 0 || run.Parent == 0 || run.Exit == nil || *run.Exit != 3 {
		t.Errorf("got %+v, %v", runs, err)
	}

	if got := r.LastLines("keel-web"); got != "hello" {
		t.Errorf("the output is %q", got)
	}
}

func TestOpen_refusesANewerLayout(t *testing.T) {
	const newer = `{"formatVersion":2}`

	dir := t.TempDir()
	if err := os.WriteFile(dir+"/layout.json", []byte(newer), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := Open(t.Context(), dir); !statefile.IsNewer(err) {
		t.Errorf("got %v", err)
	}

	if text, err := os.ReadFile(dir + "/layout.json"); string(text) != newer {
		t.Errorf("the file has %q, %v", text, err)
	}
}
