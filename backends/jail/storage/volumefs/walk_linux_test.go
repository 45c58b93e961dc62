package volumefs_test

import (
	"errors"
	"io/fs"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/test/support/must"
)

func TestWalkLive_isNotBlockedByADirectoryThatBecomesAFIFO(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "mkdir a; mkfifo b")

	root, err := os.OpenRoot(dir)
	must.NoError(t, err)
	t.Cleanup(func() { must.NoError(t, root.Close()) })

	swap := func(name string, _ fs.DirEntry, err error) error {
		if err != nil || name != "a" {
			return err
		}

		return unix.Renameat2(unix.AT_FDCWD, dir+"/a", unix.AT_FDCWD, dir+"/b", unix.RENAME_EXCHANGE)
	}

	result := make(chan error, 1)
	go func() { result <- volumefs.WalkLive(root, ".", swap) }()

	select {
	case err := <-result:
		if !errors.Is(err, unix.ENOTDIR) {
			t.Errorf("got %v, want ENOTDIR", err)
		}
	case <-time.After(time.Minute):
		t.Fatal("the walk hangs")
	}
}
