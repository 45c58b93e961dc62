package rootfs_test

import (
	"os"
	"testing"

	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

func TestFindChanged_readsADirectoryWhoseNameIsNotUTF8(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(root+"/data/caf\xe9", 0o755); err != nil {
		t.Fatal(err)
	}

	changed, err := rootfs.FindChanged(t.Context(), root, t.TempDir(), "/data", nil)
	if changed != "" || err != nil {
		t.Errorf("got %q and %v, want no file", changed, err)
	}
}
