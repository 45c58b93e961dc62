package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// recorded returns a tree with the file /a, whose changes go to the log.
func recorded(t *testing.T) (file string, tree *Tree, log *UndoLog) {
	t.Helper()

	root := t.TempDir()

	tree, err := OpenTree(root)
	if err := errors.Join(err, os.WriteFile(root+"/a", []byte("old"), 0o600)); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = tree.Close() })

	log = tree.UndoLog("/var/lib/keel/undo")

	return root + "/a", tree.WithUndo(t.Context(), log), log
}

func TestPut_replacesAHugeFileWithoutReadingIt(t *testing.T) {
	for _, size := range []int64{maxSparse + 1, 1 << 40} {
		file, tree, log := recorded(t)

		if err := os.Truncate(file, size); err != nil {
			t.Fatal(err)
		}

		if state, err := tree.Fingerprint("/a"); !strings.HasPrefix(state.SHA256, fmt.Sprint(size, " bytes")) {
			t.Fatalf("got %+v, %v", state, err)
		}

		_, err := tree.Put(t.Context(), "/a", strings.NewReader("new"), Attr{})
		if records, _ := log.Records(); err != nil || len(records) != 1 || records[0].Irreversible == "" {
			t.Fatalf("got %+v, %v", records, err)
		}
	}
}

func TestRestore_givesPrivilegesOnlyToTheirContent(t *testing.T) {
	for _, hers := range []string{"hers", "old"} {
		file, tree, log := recorded(t)

		chmodErr := os.Chmod(file, fs.ModeSetuid|0o755)
		_, chattrErr := tree.Chattr("/a", Attr{Mode: new(fs.FileMode(0o777))})
		records, err := log.Records()

		if err := errors.Join(chmodErr, chattrErr, err, os.WriteFile(file, []byte(hers), 0)); err != nil {
			t.Fatal(err)
		}

		before, _ := tree.Stat("/a")
		err = log.Restore(t.Context(), records[0])

		after, content, _ := tree.Load("/a", false, 100)
		if string(content) != "old" || after.Mode()&fs.ModeSetuid == 0 || after.Inode() == before.Inode() {
			t.Errorf("after %q: got %q with mode %v, or the file that she may have open: %v", hers, content, after.Mode(), err)
		}
	}
}

func TestRevertEdit_ofALongText(t *testing.T) {
	var padding strings.Builder
	for i := range 100_000 {
		fmt.Fprintln(&padding, i%101) // the worst case of the search
	}

	long := padding.String()

	if got := RevertEdit(long+"old\n"+long, long+"new\n"+long, long+"new\n"+long+"hers\n"); got != long+"old\n"+long+"hers\n" {
		t.Errorf("got %q in the middle", got[len(long):][:10])
	}
}
