package permission

import (
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

func removeMark(dir string) { _ = unix.Lremovexattr(dir, writableMark) }

func TestHostSource_recognisesACopiedDirectory(t *testing.T) {
	policy, root := usedHost(t)
	must.NoError(t, policy.Writable.Add(t.Context(), root+"/uploads"))
	must.NoError(t, exec.CommandContext(t.Context(), "cp", "-a", root+"/uploads", root+"/copy").Run())

	isRefused := policy.HostSource(&apijail.Jail{}, root+"/copy/dir") == root+"/copy/dir"
	if canMark := unix.Lsetxattr(root, "trusted.test", []byte("1"), 0) == nil; isRefused != canMark {
		t.Errorf("refused: %t", isRefused)
	}
}

func TestWritableAbove_recognisesTheDirectoryOfAnEarlierJail(t *testing.T) {
	policy, root := usedHost(t)
	must.NoError(t, policy.Writable.Add(t.Context(), root+"/uploads"))

	isFound := WritableAbove(root+"/uploads/a/link", nil) == root+"/uploads"
	if canMark := unix.Lsetxattr(root, "trusted.test", []byte("1"), 0) == nil; isFound != canMark {
		t.Errorf("found: %t", isFound)
	}
}
