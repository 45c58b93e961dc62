package plugin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/host"
)

// A root that is replaced while a run waits for its lock is not changed.
func TestEnv_lockOfAReplacedRoot(t *testing.T) {
	root := filepath.Join(t.TempDir(), "root")
	if err := os.Mkdir(root, 0o755); err != nil {
		t.Fatal(err)
	}
	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tree.Close() }()
	env := Env{Root: root, LockTimeout: time.Minute}
	lock := func(want string) {
		t.Helper()
		unlock, err := env.Lock(t.Context(), tree, "test")
		if err == nil {
			unlock()
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	lock("")
	if err := os.Rename(root, root+".old"); err != nil {
		t.Fatal(err)
	}
	lock("no such file or directory")
	if err := os.Mkdir(root, 0o755); err != nil {
		t.Fatal(err)
	}
	lock("another directory is there now")
}
