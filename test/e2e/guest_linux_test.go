package e2e

import (
	"os"
	"testing"

	"github.com/tlspu/keel/test/machine"
)

// Modules and sysctls on a real kernel, before and after a real reboot.
func TestGuest_kernelSettings(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("testdata/guest-kernel.sh")
	if err != nil {
		t.Fatal(err)
	}
	machine.RunGuest(t, keel(t), string(script))
}
