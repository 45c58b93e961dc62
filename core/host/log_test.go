package host

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
	must(t, tree.Append("/log", []byte("one\n")))
	must(t, tree.Append("/log", []byte("two\n")))
	tail(5, "one\nt")
	tail(100, "wo\n")
	tail(100, "")
	must(t, tree.Rotate(t.Context(), "/log", "/log.1", 6))
	must(t, tree.Append("/log", []byte("three\n")))
	tail(100, "three\n")
	must(t, tree.Rotate(t.Context(), "/log", "/older", 100))
	for name, want := range map[string]string{"log": "", "log.1": "e\ntwo\n", "older": "three\n"} {
		got, err := os.ReadFile(filepath.Join(root, name))
		info, err2 := os.Stat(filepath.Join(root, name))
		if err != nil || err2 != nil || string(got) != want || info.Mode() != 0o600 {
			t.Errorf("%s: %q, %v, %v, %v, want %q", name, got, info, err, err2, want)
		}
	}
}

// TestCut_withoutOlder: a log is emptied even if its content cannot be kept.
func TestCut_withoutOlder(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	create(t, filepath.Join(root, "log"), "much", 0o600)
	must(t, os.Mkdir(filepath.Join(root, "older"), 0o700))
	if err := tree.Rotate(t.Context(), "/log", "/older", 100); err == nil || !strings.Contains(err.Error(), "is a directory") {
		t.Errorf("got %v", err)
	}
	if info, err := os.Stat(filepath.Join(root, "log")); err != nil || info.Size() != 0 {
		t.Errorf("the log: %v, %v", info, err)
	}
}

// TestCut_cancelled: an agent that stops loses no log.
func TestCut_cancelled(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	create(t, filepath.Join(root, "log"), "much", 0o600)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := tree.Rotate(ctx, "/log", "/older", 100); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if text, err := os.ReadFile(filepath.Join(root, "log")); err != nil || string(text) != "much" {
		t.Errorf("the log: %q, %v", text, err)
	}
}

func TestAppend_refuses(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	create(t, filepath.Join(root, "a"), "", 0o600)
	must(t, os.Link(filepath.Join(root, "a"), filepath.Join(root, "b")))
	must(t, os.Symlink("a", filepath.Join(root, "link")))
	must(t, os.Mkdir(filepath.Join(root, "dir"), 0o700))
	for path, want := range map[string]string{
		"/a": "append to /a: has 2 hard links", "/link": "is a symlink, which is not allowed here", "/dir": "is a directory", "/x/y": "no such file",
	} {
		if err := tree.Append(path, []byte("x")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
}
