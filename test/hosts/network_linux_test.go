package hosts

import (
	"fmt"
	"strings"
	"testing"
)

func resources(list ...string) string { return "resources: [{" + strings.Join(list, "}, {") + "}]" }

func TestConfirm_restoresTheRunningFirewallAndNetwork(t *testing.T) {
	t.Parallel()

	h := bootRoot(t, "server-root")

	const closed = "table inet site {\nchain in {\ntype filter hook input priority 0\ntcp dport 22 tcp flags & (syn | ack) == syn reject\n}\n}\n"

	loaded := func(path, content, script string) string {
		return fmt.Sprintf("name: f, %s}, {name: load, type: command, params: {command: %s %s, onChange: f}", file(path, content), script, path)
	}

	rules := loaded("/etc/site.nft", closed, "nft -f")

	for _, spec := range []string{
		resources("type: package, params: {name: nftables}", rules),
		resources(loaded("/etc/sysctl.d/a.conf", "net.ipv4.conf.all.arp_ignore = 8\n", "sysctl -p")),
		resources(file("/etc/systemd/network/00.network", "[Match]\nName=!lo\n[Network]\nAddress=203.0.113.9/24\n"),
			"type: service, params: {unit: systemd-networkd, masked: 'false', active: 'true'}"),
	} {
		const show = "ip -4 -brief address; ip route; sysctl net.ipv4.conf.all.arp_ignore; nft list ruleset 2>/dev/null || true"

		before := h.must(show)

		h.expect("apply --confirm-within 4s -f "+h.declare("x", "{"+spec+"}"), 0)
		t.Log(h.must(show))
		h.awaitWatchdogs()

		if out, _ := h.keel("history"); strings.Contains(spec, "nft -f") && !strings.Contains(out, "rolled back") {
			t.Error(out)
		}

		t.Log(h.keel("confirm"))

		if after := h.must(show); after != before {
			t.Errorf("%s leaves\n%s", spec, after)
		}

		h.expectAdministrator()
	}

	h.must("apt-get install -y nftables ufw; ufw logging off")

	h.expect("apply -f "+h.declare("x", "{"+resources(rules, "type: assert, params: {command: 'false'}")+"}"), 16, "rolled back")
	h.expectAdministrator()

	const guarded = "{type: command, params: {command: nft add table inet site, unless: nft list table inet site}}"

	if out := h.expect("apply --confirm-within 1h -f "+h.declare("x", guarded), 0); strings.Contains(out, "cannot") || strings.Contains(out, "except") {
		t.Error(out)
	}

	h.expect("undo", 0, "rolled back")
	h.must("! nft list table inet site")

	const enable = "name: ufw, type: command, params: {command: ufw --force enable, unless: grep ENABLED=yes /etc/ufw/ufw.conf"

	admin := login{user: "admin"}
	h.atTerminal(admin, "apply -f "+h.declare("x", "{"+resources(enable+"}")+"}")+" 2>&1 | tee log", "could not revert", "undo script")

	h.expect("apply --confirm-within 1h -f "+h.declare("x", "{"+resources(enable+", undo: ufw disable}")+"}"), 0)
	h.expect("undo", 0, "rolled back")

	h.atTerminal(admin, "apply -f "+h.declare("x", "{type: sysctl, params: {key: net.ipv4.conf.all.arp_ignore, value: '1'}}")+" | tee log",
		"reverted in 5m0s")
}

// If ufw were removed before its undo script ran, a later installation would start the firewall at the next boot.
func TestUndo_ofAFirewallThatCameWithItsPackage(t *testing.T) {
	t.Parallel()

	const enable = "name: fw, type: command, params: {command: ufw logging off; ufw allow 22; ufw --force enable, " +
		"unless: ufw status | grep -w active, undo: ufw disable}"

	h := bootRoot(t, "server-root")
	document := h.declare("x", "{"+resources("type: package, params: {name: ufw}", enable)+"}")

	for _, flags := range []string{"", "--confirm-within 1h "} {
		h.expect("apply "+flags+"-f "+document, 0)
		h.expect("undo", 0)
		h.expect("status", 0, "no problems")
		h.must("grep ENABLED=no /etc/ufw/ufw.conf; test ! -e /usr/sbin/ufw")
	}
}

func TestUndo_ofAResolverKeepsTheNameServers(t *testing.T) {
	t.Parallel()

	h := bootRoot(t, "server-root")

	for _, back := range []string{"undo", "node prune x"} {
		h.expect("apply -f "+h.declare("x", "{type: package, params: {name: systemd-resolved}}"), 0)
		h.must("test -L /etc/resolv.conf")
		h.expect(back, 0, "package systemd-resolved")

		if got := h.read("/etc/resolv.conf"); got != "nameserver 127.0.0.1\n" {
			t.Errorf("%s leaves %q", back, got)
		}

		h.must("dpkg --purge systemd-resolved") // only a first installation replaces the file
	}
}

func TestApply_withADeadNameServer(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.must(`nft 'add table inet dns; add chain inet dns in { type filter hook input priority 0; }; add rule inet dns in udp dport 53 drop'
		rm -f /etc/apt/sources.list.d/*; echo 'deb http://mirror.invalid/debian stable main' >/etc/apt/sources.list
		echo 'options timeout:1 attempts:1' >>/etc/resolv.conf
		echo 'Acquire::http::Proxy "DIRECT";' >/etc/apt/apt.conf.d/zz-direct`)

	t.Log(h.expect("apply -f "+h.declare("x", "{type: package, params: {name: vault}}"), 16, "this needs DNS", "x: refresh the package index", "resolving"))
}
