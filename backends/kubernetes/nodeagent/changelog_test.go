package nodeagent

import (
	"os"
	"testing"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestChangeLog_keepsDigestsPrivate(t *testing.T) {
	root := t.TempDir()

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })

	changes := changeLog{log: nodetest.Log(t), marks: map[string]*changeMark{}}
	changes.open(tree)
	changes.mark(t.Context(), "one", revision{digest: "of a secret"}, time.Now())

	if info, err := os.Stat(root + markPath("one")); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
}
