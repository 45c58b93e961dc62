package appliance

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/parts"
)

func TestObserve_devicesAreUnknown(t *testing.T) {
	parts.Need(t, "root")
	root := basicTree().Write(t)
	const zero = 1<<8 | 5
	for _, name := range []string{"etc/hostname", "etc/hosts", "etc/resolv.conf", "etc/network/interfaces"} {
		file := filepath.Join(root, name)
		if err := errors.Join(os.Remove(file), syscall.Mknod(file, syscall.S_IFCHR|0o666, zero)); err != nil {
			t.Fatal(err)
		}
	}
	if r := reportOf(t, basicSpec, root); r.Count(drift.Unreadable) != 3 {
		t.Errorf("got\n%s", verdicts(r))
	}
}

// TestObserve_withoutPermissionIsUnknown removes the read permission of one file at a
// time: each field that needs it becomes unknown, none drifts.
func TestObserve_withoutPermissionIsUnknown(t *testing.T) {
	for _, name := range []string{"etc/hostname", "etc/hosts", "etc/resolv.conf", "etc/network/interfaces", "etc/network", "etc"} {
		t.Run(name, func(t *testing.T) {
			root := basicTree().Write(t)
			if err := os.Chmod(filepath.Join(root, name), 0); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.Chmod(filepath.Join(root, name), 0o755) })
			for dir := root; dir != os.TempDir() && dir != "/"; dir = filepath.Dir(dir) {
				if err := os.Chmod(dir, 0o755); err != nil {
					t.Fatal(err)
				}
			}
			asNobody(t, func() {
				r := reportOf(t, basicSpec, root)
				if r.Count(drift.Drift) > 0 || r.Count(drift.Unreadable) == 0 {
					t.Errorf("got\n%s", verdicts(r))
				}
				for _, f := range r {
					if f.Verdict == drift.Unreadable && !strings.Contains(f.Reason, " permission denied (root only)") {
						t.Errorf("%s: %s", f.Path, f.Reason)
					}
				}
			})
		})
	}
}

// asNobody runs f without root's permissions. They are those of the whole process.
func asNobody(t *testing.T, f func()) {
	t.Helper()
	if os.Geteuid() == 0 {
		if err := syscall.Setreuid(-1, 65534); err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := syscall.Setreuid(-1, 0); err != nil {
				t.Fatal(err)
			}
		}()
	}
	f()
}
