package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
)

// The agent as a service of a booted host: it runs each handler, is enabled, stopped in
// the middle of a transaction of the package manager, and back after a power cut in the
// middle of another.
func TestSystemd_agentWithoutACluster(t *testing.T) {
	t.Parallel()
	dependOnKeel(t)
	image := machine.KeelImage(t)
	const unit = "keel-node-agent.service"
	h := machine.Boot(t, machine.Options{Prepare: func(root string) error {
		if err := os.MkdirAll(filepath.Join(root, "etc/keel/nodeconfigs"), 0o700); err != nil {
			return err
		}
		if out, err := exec.Command("cp", filepath.Join(image, "usr/bin/keel"), filepath.Join(root, "usr/local/bin/keel")).CombinedOutput(); err != nil {
			t.Logf("%s", out)
			return err
		}
		text, err := os.ReadFile("../../deploy/systemd/" + unit)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(root, "etc/systemd/system", unit), text, 0o644)
	}})
	write := func(name, spec string) {
		t.Helper()
		h.Exec(t, "sh", "-euc", `printf '%s' "$2" >/etc/keel/nodeconfigs/$1.yaml`, "sh", name,
			"apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: "+name+"}\nspec:\n"+spec)
	}
	apt(t, h, `for name in slow cut; do
	before='[ ! -p /run/go ] || { echo >/run/inside; read go </run/go; }' publish keel-$name 1
done
mkfifo /run/inside /run/go; apt-get -q update`)
	write("jobs", "  type: directory\n  params: {path: /etc/cron.daily, purge: \"true\"}\n")
	write("db", "  type: line\n  params: {path: /etc/hosts, line: 10.0.0.1 db}\n")
	write("timer", "  type: service\n  params: {unit: apt-daily.timer, enabled: \"false\", masked: \"true\"}\n")
	write("ttl", "  type: sysctl\n  params: {key: net.ipv4.ip_default_ttl, value: \"61\"}\n")
	write("deploy", "  type: user\n  params: {name: deploy, groups: sudo}\n")
	const once = "/run/systemd/system/" + unit + ".d/once.conf"
	h.Exec(t, "sh", "-euc", `touch /etc/hosts /etc/cron.daily/by-hand; mkdir -p "${1%/*}"
printf '[Service]\nType=oneshot\nRestart=no\nEnvironment=KEEL_NODE_AGENT_ONCE=true\n' >"$1"
systemctl daemon-reload; systemctl start "$2" || { journalctl -u "$2"; exit 1; }
rm "$1"; systemctl daemon-reload`, "sh", once, unit)
	const is = "ls /etc/cron.daily; tail -n 1 /etc/hosts; systemctl is-enabled apt-daily.timer; sysctl -n net.ipv4.ip_default_ttl; id -nG deploy"
	if got, want := h.Exec(t, "sh", "-c", is), "apt-compat\ndpkg\n10.0.0.1 db\nmasked\n61\ndeploy sudo"; got != want {
		t.Errorf("after one pass the host has\n%s\nwant\n%s", got, want)
	}

	write("motd", "  type: file\n  params: {path: /etc/motd, content: managed}\n")
	write("slow", "  type: package\n  params: {name: keel-slow}\n")
	h.Exec(t, "systemctl", "enable", "--now", unit)
	awaitOutput(t, h, "a file is managed", "cat /etc/motd", "managed")

	apt(t, h, "read inside </run/inside")
	h.Exec(t, "systemctl", "stop", "--no-block", unit)
	awaitOutput(t, h, "the agent is told to stop", "systemctl is-active "+unit+" | grep -qx active || echo yes", "yes")
	apt(t, h, "echo go >/run/go")
	awaitOutput(t, h, "the agent has stopped", "systemctl is-active "+unit, "inactive")
	awaitOutput(t, h, "the package is installed", "dpkg-query -W -f '${db:Status-Abbrev}' keel-slow", "ii ")

	h.Exec(t, "systemctl", "start", unit)
	write("cut", "  type: package\n  params: {name: keel-cut}\n")
	apt(t, h, "read inside </run/inside")
	h.Exec(t, "sh", "-c", "echo by hand >/etc/motd; sync")
	if err := h.Reboot(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitOutput(t, h, "the agent is back after a reboot", "cat /etc/motd", "managed")
	awaitOutput(t, h, "both packages are installed", "dpkg-query -W -f '${db:Status-Abbrev}' keel-slow keel-cut; dpkg --audit", "ii ii ")
}
