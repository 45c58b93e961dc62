package e2e

import (
	"os"
	"os/exec"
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

// The recipes that need a kernel, and mounts and swap on block devices. Emulation takes
// minutes, so without KEEL_SOAK the recipes are only validated.
func TestSoakGuestRecipes(t *testing.T) {
	t.Parallel()
	dir := keel(t)
	script, err := os.ReadFile("testdata/guest-recipes.sh")
	if err == nil {
		err = os.CopyFS(dir+"/recipes", os.DirFS("../../deploy/kubernetes/samples/recipes"))
	}
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(dir+"/keel", "validate", "-f", dir+"/recipes").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if os.Getenv("KEEL_SOAK") != "" {
		machine.RunGuest(t, dir, string(script))
	}
}

// All samples at once, in two orders, and then pruned. It takes as long as TestSoakGuestRecipes.
func TestSoakGuestSamples(t *testing.T) {
	t.Parallel()

	dir := keel(t)

	script, err := os.ReadFile("testdata/guest-samples.sh")
	if err == nil {
		err = os.CopyFS(dir+"/samples", os.DirFS("../../deploy/kubernetes/samples"))
	}
	if err != nil {
		t.Fatal(err)
	}

	// It finds the conflicts between them.
	if out, err := exec.Command(dir+"/keel", "validate", "-f", dir+"/samples", "-f", dir+"/samples/recipes").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	if os.Getenv("KEEL_SOAK") != "" {
		machine.RunGuest(t, dir, string(script))
	}
}

// Handlers, labels and the rollback watchdog while SELinux enforces Debian's policy.
func TestGuest_SELinux(t *testing.T) {
	t.Parallel()

	script, err := os.ReadFile("testdata/guest-selinux.sh")
	if err != nil {
		t.Fatal(err)
	}

	machine.RunGuest(t, keel(t), string(script), "security=selinux")
}
