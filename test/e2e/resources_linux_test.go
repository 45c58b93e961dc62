package e2e

import (
	"os"
	"os/exec"
	"testing"

	"github.com/tlspu/keel/test/machine"
)

// Resources on a booted host, with its real systemd, apt, mount and account tools.
func TestResources_onAHost(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("testdata/resources.sh")
	if err != nil {
		t.Fatal(err)
	}
	h := machine.Boot(t, machine.Options{Prepare: func(root string) error { return os.CopyFS(root+"/usr/local/bin", os.DirFS(keel(t))) }})
	for _, scenario := range []string{"accounts", "restart_order", "pinned_packages", "commands", "killed_command", "mounts", "rollback"} {
		t.Run(scenario, func(t *testing.T) {
			argv := h.Argv("timeout", "3m", "sh", "-euxc", string(script), "sh", scenario)
			if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
				t.Errorf("%v\n%s", err, out[max(0, len(out)-2000):])
			}
		})
	}
}
