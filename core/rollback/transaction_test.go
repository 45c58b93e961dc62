package rollback

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/rcd"
)

func TestBegin_refusesFreeBSDBeforeItChangesAnything(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(root+rcd.Library, 0o755); err != nil {
		t.Fatal(err)
	}

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = tree.Close() })

	err = Open(tree, nil, "motd").Begin(t.Context(), Update{})
	if !strings.Contains(fmt.Sprint(err), "needs systemd") {
		t.Errorf("got %v", err)
	}

	if _, err := tree.Lstat(Dir); !host.IsMissing(err) {
		t.Errorf("%s was created: %v", Dir, err)
	}
}
