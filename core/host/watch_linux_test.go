package host

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
)

func TestWatch(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(dir, other string) error
	}{
		{"edited", func(dir, _ string) error { return os.WriteFile(dir+"/file", []byte("by hand"), 0o600) }},
		{"deleted", func(dir, _ string) error { return os.Remove(dir + "/file") }},
		{"new mode", func(dir, _ string) error { return os.Chmod(dir+"/file", 0o644) }},
		{"replaced by a rename", func(dir, other string) error { return os.Rename(other+"/file", dir+"/file") }},
		{"the directory is replaced", func(dir, other string) error {
			return errors.Join(os.Rename(dir, dir+".old"), os.Rename(other, dir))
		}},
		{"the directory is deleted", func(dir, _ string) error { return os.RemoveAll(dir) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := scratch(t)
			dir, other := filepath.Join(root, "etc/dir"), filepath.Join(root, "etc/other")
			create(t, dir+"/file", "declared", 0o600)
			create(t, other+"/file", "by hand", 0o600)
			tree, woken := openTree(t, root), make(chan struct{}, 10)
			w := Watch{Wake: func() { woken <- struct{}{} }}
			defer w.Close()
			for _, again := range []string{"", " again"} {
				if err := w.Next(&tree.View, "missing", "etc/dir"); !errors.Is(err, unix.ENOENT) {
					t.Errorf("a missing directory: %v", err)
				}
				must.NoError(t, tt.change(dir, other))
				select {
				case <-woken:
				case <-time.After(time.Minute):
					t.Fatalf("%s%s: nobody was woken", tt.name, again)
				}
				must.NoError(t, os.RemoveAll(dir))
				create(t, dir+"/file", "declared", 0o600)
				create(t, other+"/file", "by hand", 0o600)
				must.NoError(t, os.RemoveAll(dir+".old"))
			}
		})
	}
}

// If a check caused an event, it would trigger itself forever. A program that keeps writing
// must not fill the queue.
func TestWatch_events(t *testing.T) {
	root := scratch(t)
	create(t, root+"/dir/file", "declared", 0o600)
	tree := openTree(t, root+"/dir")
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	must.NoError(t, err)
	defer closeFD(fd)
	must.NoError(t, tree.watch(fd, "."))
	unlock, err := tree.LockDirectory(t.Context())
	must.NoError(t, err)
	_, _, err = tree.Load("file", false, 100)
	must.NoError(t, err)
	_, err = tree.List(".")
	must.NoError(t, err)
	unlock()
	buf := make([]byte, 4096)
	if n, err := readFD(fd, buf); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("a check caused %d bytes of events, %v", n, err)
	}
	for range 1000 {
		create(t, root+"/dir/file", "by hand", 0o600)
	}
	const two = 2*unix.SizeofInotifyEvent + 16 // the change of "file", and the end of the watch
	if n, err := readFD(fd, buf); n != two || err != nil {
		t.Errorf("1000 changes caused %d bytes of events, %v, want %d", n, err, two)
	}
}
