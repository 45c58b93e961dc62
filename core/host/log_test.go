package host

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

func TestLog(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	var offset int64
	tail := func(max int64, want string) {
		t.Helper()
		data, next, err := tree.Tail("/log", offset, max)
		if err != nil || string(data) != want {
			t.Errorf("tail from %d: %q, %v, want %q", offset, data, err, want)
		}
		offset = next
	}
	must.NoError(t, tree.Append("/log", []byte("one\n")))
	must.NoError(t, tree.Append("/log", []byte("two\n")))
	tail(5, "one\nt")
	tail(100, "wo\n")
	tail(100, "")
	must.NoError(t, os.Truncate(filepath.Join(root, "log"), 0))
	must.NoError(t, tree.Append("/log", []byte("three\n")))
	tail(100, "three\n")

	if info, err := os.Stat(filepath.Join(root, "log")); err != nil || info.Mode() != 0o600 {
		t.Errorf("the log: %v, %v", info, err)
	}
}

func TestAppend_refuses(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	create(t, filepath.Join(root, "a"), "", 0o600)
	must.NoError(t, os.Link(filepath.Join(root, "a"), filepath.Join(root, "b")))
	must.NoError(t, os.Symlink("a", filepath.Join(root, "link")))
	must.NoError(t, os.Mkdir(filepath.Join(root, "dir"), 0o700))
	for path, want := range map[string]string{
		"/a": "append to /a: the file has 2 hard links", "/link": "is a symlink, which is not allowed here", "/dir": "is a directory", "/x/y": "no such file",
	} {
		if err := tree.Append(path, []byte("x")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
}
