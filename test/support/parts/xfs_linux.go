package parts

import (
	"os/exec"
	"strconv"
	"testing"
)

// MountXFS returns an empty file system with reflinks, in a sparse file of size bytes. It is unmounted at the
// end of the test.
func MountXFS(t testing.TB, size int64) (dir string) {
	t.Helper()
	Need(t, "root", "mount", "mkfs.xfs", "/dev/loop-control")

	disk := t.TempDir() + "/disk"
	dir = t.TempDir()

	const script = `truncate -s "$2" "$0"; mkfs.xfs -q -m reflink=1 "$0"; mount -o loop "$0" "$1"`

	out, err := exec.Command("sh", "-ec", script, disk, dir, strconv.FormatInt(size, 10)).CombinedOutput()
	if err != nil {
		t.Fatalf("mount an XFS file system: %v: %s", err, out)
	}

	t.Cleanup(func() {
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})

	return dir
}
