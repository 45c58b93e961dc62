package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const undoDir = "/var/lib/keel/rollout/test/undo"

// describeTree returns everything that a rollback must restore below dir.
func describeTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	must.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		must.NoError(t, cmp.Or(err, unix.Lstat(path, &st)))
		content, _ := os.ReadFile(path)
		link, _ := os.Readlink(path)
		attr, _ := attrBy(func(buf []byte) (int, error) { return unix.Lgetxattr(path, "user.origin", buf) })
		files[path] = fmt.Sprintf("%o %d:%d %q %q %q", st.Mode, st.Uid, st.Gid, content, link, attr)
		return nil
	}))
	return files
}

// restoreAll restores each record twice, as after a crash before SetDone.
func restoreAll(t *testing.T, tree *Tree) error {
	t.Helper()
	log := tree.UndoLog(undoDir)
	records, err := log.Records()
	for _, r := range slices.Backward(records) {
		err = errors.Join(err, log.Restore(t.Context(), r), log.Restore(t.Context(), r), log.SetDone(t.Context(), true, r))
	}
	return err
}

func TestUndoLog_randomChanges(t *testing.T) {
	for seed := range uint64(20) {
		root, random := scratch(t), rand.New(rand.NewPCG(seed, 0))
		create(t, root+"/etc/a", "a\n", 0o640)
		create(t, root+"/etc/dir/\xff", "\x00\xfe", 0o755)
		must.NoError(t, os.Chmod(root+"/etc/dir/\xff", 0o755|fs.ModeSetuid))
		must.NoError(t, os.Symlink("a", root+"/etc/link"))
		_ = unix.Setxattr(root+"/etc/a", "user.origin", []byte("vendor"), 0) // where supported
		_ = os.Chown(root+"/etc/a", 12, 34)                                  // as root
		_ = os.Lchown(root+"/etc/link", 0, 34)
		tree, before := openTree(t, root), describeTree(t, root+"/etc")
		for range 15 {
			path := []string{"/etc/a", "/etc/link", "/etc/dir", "/etc/dir/\xff", "/etc/new/deep/b", "/etc/new"}[random.IntN(6)]
			mode := fs.FileMode(0o700 | random.IntN(0o100))
			attr := Attr{Mode: &mode, Parents: 0o755, Last: Link(random.IntN(2))}
			switch recording := tree.WithUndo(t.Context(), tree.UndoLog(undoDir)); random.IntN(6) { // refused changes are part of the test
			case 0, 1:
				_, _ = recording.Put(t.Context(), path, strings.NewReader([]string{"a\n", "b\n"}[random.IntN(2)]), attr)
			case 2:
				_, _ = recording.Remove(path)
			case 3:
				_, _ = recording.Symlink("elsewhere", path)
			case 4:
				_, _ = recording.Mkdir(path, mode)
			case 5:
				_, _ = recording.Chattr(path, attr)
			}
		}
		must.NoError(t, restoreAll(t, tree))
		if after := describeTree(t, root+"/etc"); !maps.Equal(before, after) {
			t.Fatalf("seed %d:\n got %q\nwant %q", seed, after, before)
		}
	}
}

func TestRevertEdit_keepsLaterEdits(t *testing.T) {
	for _, tt := range []struct{ before, written, later, want string }{
		{"a\nb\n", "a\nb\nkeel\n", "x\na\nb\nkeel\ny\n", "x\na\nb\ny\n"},
		{"a\nold\nb\n", "a\nnew\nb\n", "x\na\nnew\nb\n", "x\na\nold\nb\n"},
		{"a\nswap\nb\n", "a\nb\n", "a\nb\ny\n", "a\nswap\nb\ny\n"},
		{"a\nb\nc\n", "a\nb\nc\nkeel\n", "keel\na\nb\nc\n", "a\nb\nc\n"},
		{"a\n", "a\nkeel\n", "y", "y"},
	} {
		once := RevertEdit(tt.before, tt.written, tt.later)
		if got := RevertEdit(tt.before, tt.written, once); got != once || got != tt.want {
			t.Errorf("%+q: got %q", tt, got)
		}
	}
}

func TestUndoLog_noChangeWithoutRecord(t *testing.T) {
	root := scratch(t)
	create(t, root+"/etc/a", "old", 0o644)
	create(t, root+undoDir, "not a directory", 0o644)
	tree, before := openTree(t, root), describeTree(t, root+"/etc")
	_, err := tree.WithUndo(t.Context(), tree.UndoLog(undoDir)).Put(t.Context(), "/etc/a", strings.NewReader("new"), Attr{})
	if err == nil || !maps.Equal(before, describeTree(t, root+"/etc")) {
		t.Errorf("the file was written without an undo record: %v", err)
	}
}

func TestUndoLog_pathChangedMeanwhile(t *testing.T) {
	for wantErr, replace := range map[string]func(other, path string) error{
		"is now a directory": func(_, path string) error { return os.Mkdir(path, 0o700) },
		"hard links":         os.Link,
	} {
		root := scratch(t)
		create(t, root+"/etc/a", "", 0o644)
		create(t, root+"/etc/secret", "", 0o600)
		tree := openTree(t, root)
		_, err := tree.WithUndo(t.Context(), tree.UndoLog(undoDir)).Chattr("/etc/a", Attr{Mode: new(fs.FileMode(0o640))})
		must.NoError(t, cmp.Or(err, os.Remove(root+"/etc/a"), replace(root+"/etc/secret", root+"/etc/a")))
		before := describeTree(t, root+"/etc")
		if err := restoreAll(t, tree); !strings.Contains(fmt.Sprint(err), wantErr) || !maps.Equal(before, describeTree(t, root+"/etc")) {
			t.Errorf("got %v, want %q and no change", err, wantErr)
		}
	}
}

func TestUndoLog_leavesOtherFilesAlone(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	recording := tree.WithUndo(t.Context(), tree.UndoLog(undoDir))
	_, err := recording.Mkdir("/new", 0o755)
	must.NoError(t, err)
	_, err = recording.Own().Put(t.Context(), "/var/lib/keel/own", strings.NewReader(""), Attr{})
	must.NoError(t, err)
	create(t, root+"/new/theirs", "", 0o644)
	must.NoError(t, restoreAll(t, tree))
	for path, want := range map[string]fs.FileMode{"/new/theirs": 0o644, "/var/lib/keel/own": 0o600, undoDir: 0o700, undoDir + recordsFile: 0o600} {
		if info, err := os.Stat(root + path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: got %v, %v, want mode %v", path, info, err, want)
		}
	}
}

func TestUndoLog_restoresWithoutAnInheritedACL(t *testing.T) {
	parts.Need(t, "setfacl", "getfacl")
	root := scratch(t)
	create(t, root+"/etc/a", "", 0o640)
	acls(t, "setfacl", "-d", "-m", "u:1234:r", root+"/etc")
	tree, before := openTree(t, root), getfacl(t, root+"/etc/a")
	_, err := tree.WithUndo(t.Context(), tree.UndoLog(undoDir)).Remove("/etc/a")
	must.NoError(t, cmp.Or(err, restoreAll(t, tree)))
	if after := getfacl(t, root+"/etc/a"); after != before {
		t.Errorf("got ACL %s, want %s", after, before)
	}
}

func TestUndoLog_cancelled(t *testing.T) {
	root := scratch(t)
	create(t, root+"/a", "", 0o644)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	tree := openTree(t, root)
	if removed, err := tree.WithUndo(ctx, tree.UndoLog(undoDir)).Remove("/a"); removed || !errors.Is(err, context.Canceled) {
		t.Errorf("got %t, %v", removed, err)
	}
}

func TestUndoLog_renameIsOnlyForKeel(t *testing.T) {
	root := scratch(t)
	create(t, root+undoDir+"/a", "", 0o600)
	if err := openTree(t, root).Rename(undoDir+"/a", undoDir+"/b"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v", err)
	}
}
