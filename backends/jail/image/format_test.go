package image

import (
	"os"
	"testing"

	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestIndex_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[index](t, indexFormat(), "../manager/testdata/state-*/images/index.json")
}

func TestOpen_refusesANewerIndex(t *testing.T) {
	dir := t.TempDir()
	for file, text := range map[string]string{indexFile: `{"formatVersion":2}`, "/tmp": "of the later release"} {
		if err := os.WriteFile(dir+file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := Open(Options{Dir: dir}); !statefile.IsNewer(err) {
		t.Errorf("got %v", err)
	}

	if _, err := os.ReadFile(dir + "/tmp"); err != nil {
		t.Errorf("the directory was changed: %v", err)
	}
}
