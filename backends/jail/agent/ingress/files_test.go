package ingress

import (
	"path/filepath"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

// After an upgrade, the installed certificate must serve until its successor is usable. The key in
// the checked-in directories was made for them, and protects nothing.
func TestCheckedInDirectories_haveTheirCertificate(t *testing.T) {
	dirs := must.Get(filepath.Glob("testdata/state-*"))
	if len(dirs) == 0 {
		t.Fatal("no directory is checked in")
	}

	for _, dir := range dirs {
		tree := must.Get(host.OpenTree(dir))
		installed := must.Get(files{tree}.installed())
		must.Do(tree.Close())

		if pair := installed["a"]; pair == nil || !apijail.Covers(pair.Leaf, "a.test") {
			t.Errorf("%s: got %v", dir, installed)
		}
	}
}
