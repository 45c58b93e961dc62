package host

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
)

// mknod creates a device, pipe or socket.
func mknod(t testing.TB, path string, mode uint32, dev int) {
	t.Helper()
	must.NoError(t, unix.Mknod(path, mode, dev))
}
