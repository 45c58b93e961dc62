package host

import (
	"os"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

func TestOwnPrivate_trustsNoOtherUser(t *testing.T) {
	root := t.TempDir()
	must.NoError(t, os.Mkdir(root+"/d", 0o755))
	tree := openTree(t, root)

	entry, err := tree.walk("/d/.", walkOptions{})
	must.NoError(t, err)

	defer entry.close()

	must.NoError(t, tree.ownPrivate(entry))

	if info, err := os.Stat(root + "/d"); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("got %v, %v", info, err)
	}

	entry.info.UID++
	if tree.ownPrivate(entry) == nil {
		t.Error("the directory of another user is accepted")
	}
}
