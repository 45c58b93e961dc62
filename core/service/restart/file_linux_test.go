package restart_test

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/parts"
)

// TestFile_notAllowed: Clear must not treat an unreadable journal as absent.
func TestFile_notAllowed(t *testing.T) {
	parts.Need(t, "root")
	root := t.TempDir()
	if err := os.Chmod(root, 0o755); err != nil {
		t.Fatal(err)
	}
	tree := openTree(t, root)
	if err := restart.NewFile(tree, journal).Save(t.Context(), restart.Record{Phase: restart.Ensuring, Units: map[string]string{"a.service": ""}}); err != nil {
		t.Fatal(err)
	}
	runtime.LockOSThread() // never unlocked: the thread ends with the test, because it runs as another user
	if err := unix.Setfsuid(65534); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Setfsuid(0) }()
	err := loadError(t, restart.NewFile(tree, journal))
	if err == nil || !errors.Is(err, fs.ErrPermission) || strings.Contains(err.Error(), "remove") || !strings.Contains(err.Error(), "as root") {
		t.Errorf("got %v", err)
	}
}
