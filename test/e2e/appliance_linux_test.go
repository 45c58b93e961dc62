package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// An appliance is a booted Debian with real Monit, nftables, Postfix and sshd.
type appliance struct{ *machine.Host }

const specApply = "keel spec apply --system-only"

func bootAppliance(t *testing.T) appliance {
	parts.Need(t, "root", "services-root")
	bin := keel(t)
	dependOn(t, "../../deploy")
	a := appliance{machine.Boot(t, machine.Options{Root: "services-root", Prepare: func(root string) error {
		return exec.CommandContext(t.Context(), "sh", "-ec", `cd ../..; cp "$1/keel" deploy/inithooks/10keel-system "$0/usr/bin"
			cp deploy/systemd/keel-spec-apply.service "$0/etc/systemd/system"; cp -R docs/examples/appliance/catalog "$0/usr/share/keel"`, root, bin).Run()
	}})}
	setup, err := os.ReadFile("testdata/appliance.sh")
	if err != nil {
		t.Fatal(err)
	}
	a.expect(t, string(setup), 0)
	return a
}

// expect runs a script and checks its exit code and substrings of its output.
func (a appliance) expect(t *testing.T, script string, code int, want ...string) {
	t.Helper()
	out := a.Exec(t, "sh", "-c", `sh -ec "$0" 2>&1; echo "exit $?."`, script)
	for _, text := range append(want, fmt.Sprintf("exit %d.", code)) {
		if !strings.Contains(out, text) {
			t.Fatalf("%s: want %q in:\n%s", script, text, out)
		}
	}
}

// converge applies the spec, and checks that diff agrees and that a second apply does nothing.
func (a appliance) converge(t *testing.T, want ...string) {
	t.Helper()
	a.expect(t, specApply+"; keel diff", 0, want...)
	a.expect(t, specApply, 0, ": 0 change(s), 0 failed")
}

func TestAppliance(t *testing.T) {
	t.Parallel()
	a := bootAppliance(t)
	sw := machine.NewSwitch(t, "192.0.2.254/24")
	for _, phase := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"first boot", a.firstBoot}, {"manual edits", a.manualEdits}, {"ports", func(t *testing.T) { a.ports(t, sw) }}, {"bad input", a.badInput},
		{"SIGKILL", a.killed}, {"alert", a.alert}, {"reboot", a.reboot}, {"turn off", a.turnOff},
	} {
		if !t.Run(phase.name, phase.run) {
			return
		}
	}
}

func (a appliance) firstBoot(t *testing.T) {
	a.expect(t, "echo '{version: 1, instance: {fqdn: debian.example.org}}' >/s.yaml; keel diff --non-interactive --spec /s.yaml", 13, "spec apply --system-only")
	a.expect(t, "runuser -u nobody -- keel spec apply --system --spec /s.yaml", 15)
	a.expect(t, "touch /var/log/inithooks.log; INITHOOKS_DECL=/one.pub 10keel-system; cat /var/log/inithooks.log", 0, "exited with status 2")
	a.expect(t, "INITHOOKS_DECL=/s.yaml 10keel-system; keel diff --spec /s.yaml; hostname -f", 0, "\ndebian.example.org\n")
	a.expect(t, specApply+" --dry-run; test ! -e /hook.log; test ! -e /home/ops", 0, "would create user ops", "would load the ruleset")
	a.converge(t)
	a.expect(t, `hostname -f; postconf myhostname; postalias -q root /etc/aliases; date -d 2026-07-01 +%Z; LC_ALL=pt_PT date -d 2026-07-01 +%B
		ssh -i /two -o StrictHostKeyChecking=no ops@::1 id -Gn; cat /hook.log`, 0,
		"blog.example.org\nmyhostname = blog\nops@example.org\nWEST\njulho\n", "ops adm\nenabled active inactive\nexit")
	a.expect(t, "keel inspect --output /s.yaml || test $? = 13; keel diff --spec /s.yaml", 0, "derived.firewall.loaded: same", "overlays.queue: same")
	a.expect(t, "hostname shop; keel apply -f /etc/keel/instance.yaml; keel diff", 0, "changed   instance.hostname")
}

func (a appliance) manualEdits(t *testing.T) {
	const loaded, ruleset = "derived.firewall.loaded: drift", " /etc/keel/firewall/keel-manifest.nft"
	for i, tt := range []struct{ edit, want string }{
		{"echo shop >/etc/hostname", "instance.hostname: drift"},
		{"hostname shop", "instance.hostname: drift (declared blog, observed shop; running state"},
		{"sed -i s/blog.example.org/shop.example.org/ /etc/hosts", "instance.fqdn: drift"},
		{"usermod -s /bin/sh ops", "users.ops.shell: drift"},
		{"usermod -aG staff ops", "users.ops.groups: drift"},
		{"cat /two.pub /one.pub >~ops/.ssh/authorized_keys", "authorized_keys: drift"},
		{"sed s/^ssh-rsa/rsa-sha2-512/ /etc/ssh/ssh_host_rsa_key.pub >>~ops/.ssh/authorized_keys", "authorized_keys: drift"},
		{"chmod 666 ~ops/.ssh/authorized_keys", "has mode 0666"},
		{"cp --remove-destination /usr/share/zoneinfo/Asia/Tokyo /etc/localtime", "locale.timezone: drift"},
		{"echo LANG=C >>/etc/default/locale", "locale.lang: drift"},
		{"sed -i 's/^root:.*/&, x@example.net/' /etc/aliases; newaliases", "security.alerts: drift"},
		{"sed -i 's/> 99%/< 99%/' /etc/monit/conf.d/keel.conf", "monitor.checks.cpu.warn: drift"},
		{"sed -i 's/keel notify/true/' /etc/monit/conf.d/keel.conf", "unexpected alert command"},
		{"systemctl stop monit", "monitor.enabled: drift"},
		{"echo broken >>/etc/keel/monit/keel-manifest.conf", "\n  -broken\n"},
		{"rm /etc/monit/conf.d/keel-manifest.conf", "derived.monit.included: drift"},
		{"systemctl stop queue", "observed queue.service enabled and inactive"},
		{"rm /etc/systemd/system/*.wants/worker.service", "observed worker.service disabled and active"},
		{"systemctl enable redis-server", "overlays.cache: drift"},
		{"sed -i s/443/444/" + ruleset, "derived.firewall: drift"},
		{"systemctl disable keel-firewall", "derived.firewall.persistent: drift"},
		{"nft insert rule inet keel input tcp dport 23 accept", "\n  -tcp dport 23 accept\n"},
		{"nft flush table inet keel", loaded},
		{"nft flush ruleset", loaded},
		{"nft chain inet keel input '{ policy accept; }'", loaded},
		{"nft add table inet keel '{ flags dormant; }'", loaded},
		{"nft add chain inet keel out '{ type filter hook output priority 0; }'", loaded},
		{"sed s/443/444/" + ruleset + " | nft -f -", loaded},
		{"sed 's/tcp dport {/tcp dport != {/'" + ruleset + " | nft -f -", loaded},
		{"sed 's/wg0/wg0*/'" + ruleset + " | nft -f -", loaded},
	} {
		if isSample := os.Getenv("KEEL_TEST_SAMPLE") != ""; isSample && i%3 != 0 {
			continue
		}

		a.expect(t, tt.edit+"; keel diff", 14, tt.want)
		a.converge(t)
	}
}

func (a appliance) ports(t *testing.T, sw *machine.Switch) {
	client := machine.Boot(t, machine.Options{Name: "client", Root: "services-root"})
	sw.Attach(t, a.Host, "192.0.2.1/24")
	sw.Attach(t, client, "192.0.2.2/24")
	a.expect(t, "for p in 23 80 443 5000 5001 6379; do systemd-run -q socat TCP-LISTEN:$p,fork,reuseaddr /dev/null; done; nft delete table inet keel; nft add table inet other", 0)
	const scan = "for p in 22 23 80 443 5000 5001 6379; do socat -u /dev/null TCP:192.0.2.1:$p,connect-timeout=2 && echo $p & done | sort -n | xargs"
	awaitOutput(t, client, "all ports are open", scan, "22 23 80 443 5000 5001 6379")
	a.converge(t)
	awaitOutput(t, client, "only public ports are open", scan, "22 80 443 5000")
	a.expect(t, "nft list ruleset", 0, "table inet other", `iifname "wg0" tcp dport 5001`, "udp dport { 5000, 51820 }", `iifname "guests" tcp dport 53`)

	a.expect(t, `printf 'auto eth0\niface eth0 inet static\naddress 192.0.2.1/24\ngateway 192.0.2.2\n' >/etc/network/interfaces; ip route replace default via 192.0.2.2; systemctl enable networking
		echo '{version: 1, network: {interfaces: {eth0: {ipv4: {method: static, address: 192.0.2.1/24, gateway: 192.0.2.2}}}}}' >/s.yaml; keel diff --spec /s.yaml`, 0)
	a.expect(t, "ip addr flush eth0; ip addr add 192.0.2.9/24 dev eth0; "+specApply+" --spec /s.yaml", 16, "not corrected (declared 192.0.2.1/24, observed 192.0.2.9/24)", "gateway: not corrected")
	a.expect(t, specApply+" --spec /s.yaml --skip-network", 0)
}

func (a appliance) badInput(t *testing.T) {
	const noTable = `test -z "$(nft list tables)"; `
	// repair first checks that apply left things alone.
	for _, tt := range []struct {
		damage       string
		code         int
		want, repair string
	}{
		{"systemctl stop worker; systemctl mask --now queue", 16, "queue.service is masked", "test $(systemctl is-active worker) = inactive; systemctl unmask queue"},
		{"systemd-run -q -u extra -p Type=notify /usr/sbin/sshd -D -p 2222; nft flush ruleset", 16, "would close SSH port 2222", noTable + "systemctl stop extra"},
		{`printf '[Socket]\nListenStream=2200\nListenStream=22\n[Install]\nWantedBy=sockets.target\n' >/etc/systemd/system/ssh.socket; systemctl enable ssh.socket; nft flush ruleset`,
			16, "would close SSH port 2200", noTable + "systemctl disable ssh.socket"},
		{`printf '[Socket]\nListenStream=2201\n[Install]\nWantedBy=sockets.target\n' >/lib/systemd/system/sshd.socket; systemctl enable sshd.socket; nft flush ruleset`,
			16, "would close SSH port 2201", noTable + "systemctl disable sshd.socket"},
		{"systemd-run -q -u vrrp -p Type=forking perl -e 'socket(S, 2, 3, 112) or die; fork or sleep'; nft flush ruleset",
			16, "would drop VRRP", noTable + "systemctl stop vrrp"},
		{"cd /usr/lib/keel/overlays/queue; mkdir state.d; install -m 777 state state.d/10-open", 16, "not writable by others", "test $(wc -l </hook.log) = 1; rm -r /usr/lib/keel/overlays/queue/state.d"},
		{"echo 'check system keel_cpu' >/etc/monit/conf.d/mine; rm /etc/monit/conf.d/keel.conf", 16, "rolled back", "monit -t; rm /etc/monit/conf.d/mine"},
		{"mount -t tmpfs -o size=4k,mode=755 full /etc/keel/firewall; echo >/etc/keel/firewall/filler", 16, "no space left", `test "$(ls -A /etc/keel/firewall)" = filler; umount /etc/keel/firewall`},
		{"sed -i 's/queue: enabled/queue: disabled/' /etc/keel/instance.yaml", 3, "requires overlay queue", "sed -i 's/queue: disabled/queue: enabled/' /etc/keel/instance.yaml"},
	} {
		a.expect(t, tt.damage+"; "+specApply, tt.code, tt.want)
		a.expect(t, tt.repair, 0)
		a.converge(t)
	}
}

// killed kills apply between writing a file and the command that puts it into effect.
func (a appliance) killed(t *testing.T) {
	for _, tt := range []struct{ edit, program, argument, resumed string }{
		{"s/blog/wiki/g", "hostname", "wiki", "postfix.service: done"},
		{"s/ops@/oncall@/", "newaliases", "", "(newaliases): done"},
		{"s/75.5/76/", "monit", "reload", "(monit reload): done"},
		{`s/"fd00::1\/64"/&, listen_port: 7/; s/^Address.*/&\nListenPort = 7/`, "nft", "-f", "load the ruleset"},
	} {
		a.expect(t, fmt.Sprintf(`sed -i '%s' /etc/keel/instance.yaml /etc/wireguard/wg0.conf; real=$(command -v %s); shim=/usr/local/sbin/%[2]s
			printf '#!/bin/sh\n[ "$1" = "%s" ] || exec %%s "$@"\nrm $0; kill -9 $PPID\n' $real >$shim; chmod +x $shim; `, tt.edit, tt.program, tt.argument)+specApply, 137)
		a.expect(t, "keel diff", 14)
		a.converge(t, tt.resumed)
	}
}

func (a appliance) alert(t *testing.T) {
	a.expect(t, "systemctl start postfix; echo 'set daemon 1' >/etc/monit/conf.d/fast", 0)
	a.converge(t)
	a.expect(t, "systemctl stop worker", 0)
	awaitOutput(t, a.Host, "the alert arrives", `grep -qs 'critical. wiki.example.org: service worker is failing.*Monit: status' /alerts && echo yes`, "yes")
	awaitOutput(t, a.Host, "the mail is queued", "mailq | grep -om1 oncall@example.org", "oncall@example.org")
	a.converge(t)
	awaitOutput(t, a.Host, "the recovery arrives", "grep -q 'service worker has recovered' /alerts && echo yes", "yes")
	a.expect(t, "rm /etc/monit/conf.d/fast; echo {} >/s.json; keel notify --level warn --check cpu --settings /s.json", 22)
	a.converge(t)
}

func (a appliance) reboot(t *testing.T) {
	a.expect(t, "systemctl enable keel-spec-apply nftables; ip link del guests; : >/etc/network/interfaces; "+specApply, 0)
	if err := a.Reboot(t.Context()); err != nil { // which resets the host name
		t.Fatal(err)
	}
	a.expect(t, "keel diff; test -e /var/lib/keel/spec/applied; journalctl --sync; journalctl -b -t keel", 0, "write /etc/hostname", "derived.firewall: unchanged")
}

func (a appliance) turnOff(t *testing.T) {
	a.expect(t, "sed -i 's/: enabled/: disabled/g; s/enabled: true/enabled: false/' /etc/keel/instance.yaml; keel diff", 14, "observed keel's ruleset")
	a.converge(t)
	a.expect(t, "cat /hook.log; nft list tables | grep keel || ls /etc/monit/conf.d", 0, "enabled active inactive\ndisabled active inactive\nexit")
}
