package parts

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Debian returns a writable Debian root for a test: an overlay over the shared one, for
// the duration of the test. It needs root.
func Debian(t testing.TB) string { return overlay(t, "debian-root") }

// Packages returns a new root with rpm, dnf, zypper and pacman as Debian ships them.
// None of them has a package installed.
func Packages(t testing.TB) string { return overlay(t, "packages-root") }

func overlay(t testing.TB, name string) string {
	t.Helper()
	Need(t, "root", name)

	return Overlay(t, Dir(name))
}

// Overlay returns a writable view of a directory, for the duration of a test. It needs root.
func Overlay(t testing.TB, lower string) string {
	t.Helper()

	dir := t.TempDir()
	for _, name := range []string{"upper", "work", "root"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	root := filepath.Join(dir, "root")
	upper := filepath.Join(dir, "upper")
	work := filepath.Join(dir, "work")

	options := "lowerdir=" + lower + ",upperdir=" + upper + ",workdir=" + work
	if err := syscall.Mount("overlay", root, "overlay", 0, options); err != nil {
		t.Fatalf("mount an overlay over %s: %v", lower, err)
	}

	t.Cleanup(func() {
		if err := syscall.Unmount(root, syscall.MNT_DETACH); err != nil {
			t.Errorf("unmount %s: %v", root, err)
		}
	})

	return root
}
