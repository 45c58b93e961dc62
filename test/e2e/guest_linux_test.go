package e2e

import (
	"errors"
	"os"
	"os/exec"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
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

// withSamples returns a directory with keel and the samples, and the script that applies some of them.
func withSamples(t *testing.T, which string) (dir, script string) {
	t.Helper()

	dir = keel(t)

	text, err := os.ReadFile("testdata/samples.sh")
	if err == nil {
		err = os.CopyFS(dir+"/samples", os.DirFS("../../deploy/kubernetes/samples"))
	}
	if err != nil {
		t.Fatal(err)
	}

	// This finds the conflicts between any two of them.
	validate := exec.Command(dir+"/keel", "validate", "-f", dir+"/samples")
	if out, err := validate.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	return dir, "SAMPLES=" + which + "\n" + string(text)
}

// The samples that need no kernel, on a fresh and on a used host, in opposite orders.
func TestSamples_applyTogetherAndPrune(t *testing.T) {
	t.Parallel()

	dir, script := withSamples(t, "host")

	h := machine.Boot(t, machine.Options{Root: "guest-root", Containers: true, Prepare: func(root string) error {
		return errors.Join(
			os.Remove(root+"/etc/systemd/system/multi-user.target.wants/guest-test.service"),
			os.CopyFS(root+"/opt/test", os.DirFS(dir)),
			os.MkdirAll(root+"/etc/systemd/system/containerd.service.d", 0o755),
			os.WriteFile(root+"/etc/systemd/system/containerd.service.d/test.conf", []byte(sharedKernel), 0o644),
		)
	}})

	argv := h.Argv("timeout", "20m", "sh", "-euxc", "cd /opt/test; PATH=$PWD:$PATH\n"+script)
	if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out[max(0, len(out)-4000):])
	}
}

// sharedKernel keeps containerd from loading modules and raising limits.
const sharedKernel = `[Service]
ExecStartPre=
LimitNOFILE=1024
LimitNPROC=4096
LimitCORE=0
OOMScoreAdjust=0
`

// The other samples. Emulation takes minutes, so without KEEL_SOAK they are only validated.
func TestSoakGuestSamples(t *testing.T) {
	t.Parallel()

	dir, script := withSamples(t, "kernel")
	if os.Getenv("KEEL_SOAK") == "" {
		return
	}

	// One guest has too little time for all.
	for _, round := range []string{"by_apply by_prune", "by_apply by_undo", "by_agent by_deletion"} {
		t.Run(round, func(t *testing.T) { machine.RunGuest(t, dir, "ROUND='"+round+"'\n"+script) })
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
