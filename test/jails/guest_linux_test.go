package jails

import (
	"os"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// The guest has what the booted hosts lack: Debian's kernel with its modules, cgroup v2 and AppArmor.
func TestGuest_stockServer(t *testing.T) {
	t.Parallel()
	parts.Need(t, "root", "guest-root")

	script, err := os.ReadFile("testdata/guest-stock.sh")
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	parts.WriteDeb(t, dir)

	machine.RunGuest(t, dir, string(script))
}
