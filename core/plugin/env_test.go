package plugin

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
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
	lock("the directory was replaced or mounted over: run again")
}

func TestEnv_NeedRoot(t *testing.T) {
	for _, tt := range []struct {
		uid  int
		root string
		want string
	}{
		{0, "/", ""},
		{1000, t.TempDir(), ""},
		{1000, "/proc/self/root", "15: host-root /proc/self/root is this machine: changing it requires root; run keel as root, or preview with --dry-run"},
		{1000, "/nowhere", "2: host-root: stat /nowhere: no such file or directory"},
	} {
		got := ""
		if exit := (*report.ExitError)(nil); errors.As(Env{UID: tt.uid, Root: tt.root}.RequireRoot("host-root"), &exit) {
			got = fmt.Sprintf("%d: %v", exit.Code, exit)
		}
		if got != tt.want {
			t.Errorf("uid %d, root %s: %q, want %q", tt.uid, tt.root, got, tt.want)
		}
	}
}
