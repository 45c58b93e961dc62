package e2e

import (
	"os"
	"os/exec"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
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

// Pruning with the real systemd, apt, mount and account tools.
func TestPrune_onAHost(t *testing.T) {
	t.Parallel()

	script, err := os.ReadFile("testdata/prune.sh")
	if err != nil {
		t.Fatal(err)
	}

	install := func(root string) error { return os.CopyFS(root+"/usr/local/bin", os.DirFS(keel(t))) }
	h := machine.Boot(t, machine.Options{Prepare: install})

	scenarios := []string{
		"accounts", "packages", "running_system", "rollback", "secret", "access", "renamed_unit", "hostile", "moved",
	}

	for _, scenario := range scenarios {
		t.Run(scenario, func(t *testing.T) {
			argv := h.Argv("timeout", "5m", "sh", "-euxc", string(script), "sh", scenario)
			if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
				t.Errorf("%v\n%s", err, out[max(0, len(out)-2000):])
			}
		})
	}
}

// Pruning dies before one of its renames or unlinks, and the next run completes it.
func TestPrune_killedAtEverySystemCall(t *testing.T) {
	t.Parallel()
	parts.Need(t, "root", "strace")

	const script = `mkdir -p root/etc
echo 'by hand' | tee root/etc/old >root/etc/lines
echo 'a = 1' >root/etc/app.toml
cp -a root/etc before

echo '{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: all}, spec: {resources: [
	{type: file, params: {path: /etc/old, content: new, mode: "0600"}},
	{type: file, params: {path: /etc/made/new, content: new}},
	{type: line, params: {path: /etc/lines, match: ^by, line: by Keel}},
	{type: keys, params: {path: /etc/app.toml, set: [a = 2, b = 3]}}]}}' >all.yaml

kills=0
for call in renameat renameat2 unlinkat; do
	for n in $(seq 100); do
		keel apply --root root -f all.yaml
		if strace -f -o /dev/null -e "inject=$call:signal=KILL:when=$n" keel node prune --root root all; then break; fi
		kills=$((kills + 1))

		[ ! -e root/var/lib/keel/inventory/lists/all.json ] || keel node prune --root root all
		diff -r before root/etc
		test "$(stat -c %a root/etc/old)" = 644
		test -z "$(ls root/var/lib/keel/inventory/objects)"
	done
done
test "$kills" -gt 5`

	cmd := exec.CommandContext(t.Context(), "sh", "-euxc", script)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "PATH="+keel(t)+":"+os.Getenv("PATH"))

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out[max(0, len(out)-2000):])
	}
}
