package appliance

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/usedhost"
)

func TestAccess_lockoutIsRefused(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin, usedhost.SSHAllowUsers)

	for _, users := range []string{
		"{admin: {authorized_keys: []}}",
		"{admin: {groups: []}}",
		"{admin: {shell: /usr/sbin/nologin}}",
		`{admin: {authorized_keys: ['command="/bin/true" KEY']}}`,
		"{admin: {groups: []}, ops: {authorized_keys: [KEY]}}",                          // has no sudo
		"{admin: {groups: []}, dana: {groups: [sudo], authorized_keys: [KEY]}}",         // is not in AllowUsers
		"{admin: {groups: []}, ops: {groups: [sudo, missing], authorized_keys: [KEY]}}", // cannot be changed
	} {
		h.declare("users: " + users)

		out, code := h.run(apply)
		h.must(h.administer("admin"))

		if code != 16 || !strings.Contains(out, "admin is the last administrator") {
			t.Errorf("%s: exit %d:\n%s", users, code, out)
		}
	}

	h.declare("users: {admin: {groups: []}, ops: {groups: [sudo], authorized_keys: [KEY]}}")
	h.expect(apply+" --dry-run", 0, "would set groups (usermod -G")
	h.converge()
	h.must(h.administer("ops"))

	h.declare("users: {ops: {authorized_keys: []}}")
	h.expect("keel apply -f /etc/keel/instance.yaml", 16, "last administrator")
	h.expect(apply+" --allow-lockout; keel undo", 0, "Warning: users.ops: ops is the last administrator")
	h.must(h.administer("ops"))
}

func TestAccess_undoDoesNotLockOut(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin)

	h.declare("users: {ops: {groups: [sudo], authorized_keys: [KEY]}}")
	h.expect(apply+"; gpasswd -d admin sudo", 0)
	h.expect("keel undo --force", 16, "ops is the last administrator")
	h.must(h.administer("ops"))
}

func TestAccess_confirmation(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin)

	old, err := h.observer.Connect(t.Context(), "admin")
	h.must(err)
	defer func() { _ = old.Close() }()

	inOldLogin := func(command string, terminal bool, want string) {
		t.Helper()

		if out, _ := old.Run(command, terminal); !strings.Contains(out, want) {
			t.Fatalf("%s: want %q in:\n%s", command, want, out)
		}
	}

	// A script does not wait, and neither does a change that cannot end access.
	h.declare("users: {admin: {groups: [sudo, adm]}}")
	inOldLogin("sudo "+apply+"; sudo keel confirm", false, "nothing to confirm")
	h.declare("locale: {timezone: Asia/Tokyo}")
	inOldLogin("sudo "+apply+"; sudo keel confirm", true, "nothing to confirm")

	h.declare("users: {admin: {groups: [sudo]}}")
	inOldLogin("sudo "+apply, true, "reverted in 5m0s")
	inOldLogin("sudo keel confirm", true, "opened before the change")
	inOldLogin("sudo systemd-run --pipe --wait keel confirm", false, "not directly on a console or in an SSH login")
	h.expect(apply, 16, "not confirmed yet")

	if out, err := h.observer.Run(t.Context(), "admin", "sudo keel confirm"); err != nil {
		t.Fatalf("in a new login: %v: %s", err, out)
	}

	h.expect("keel diff; test ! -e /etc/systemd/system/keel-confirm-rollback.service", 0)

	// Keel cannot know that nobody has this key.
	h.declare("users: {admin: {authorized_keys: [" + otherKey + "]}}")
	h.expect(apply+" --confirm-within 1h", 0)

	if h.administer("admin") == nil {
		t.Fatal("the observer still logs in")
	}

	h.expect("keel undo", 0, "rolled back")
	h.must(h.administer("admin"))

	h.expect(apply+" --confirm-within 2s", 0)
	h.eventually(func() error { return h.administer("admin") })
	h.await("test ! -e /etc/systemd/system/keel-confirm-rollback.service")
	h.expect("keel confirm", 16, "rolled back: keel confirm did not run in time")
}

func TestAccess_powerCutBeforeTheConfirmation(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin, usedhost.OtherFirewall)

	h.expect("sed -i 's/{port: 22,/{port: 2222,/; s/port: 22, on/port: 2222, on/' /usr/share/keel/appliances/core.yaml", 0)
	h.declare(coreAppliance + "firewall: {enabled: true}\nusers: {admin: {groups: [], authorized_keys: []}}")
	h.expect(apply+" --confirm-within 1h", 0, "would close SSH port 22", "the ruleset closes tcp 0.0.0.0:22 (sshd)")

	if _, err := h.observer.Dial(t.Context(), 22); err == nil {
		t.Fatal("the observer still reaches sshd")
	}

	h.must(h.Reboot(t.Context()))
	h.must(h.administer("admin"))
	h.await("test ! -e /etc/systemd/system/keel-confirm-rollback.service")
	h.expect("keel confirm", 16, "the host restarted unexpectedly during the update\n")
}

func TestAccess_throughAWireGuardTunnel(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin)

	peer := host{Host: machine.Boot(t, machine.Options{Name: "peer", Root: "services-root"}), t: t}
	h.observer.Switch.Attach(t, peer.Host, "192.0.2.2/24")

	const tunnel = `mkdir /dev/net; mknod /dev/net/tun c 10 200; cd /etc/wireguard
		printf '[Interface]\nPrivateKey = %s\nAddress = 10.8.0.%s/24\n%b\n[Peer]\nPublicKey = %s\nAllowedIPs = 10.8.0.0/24\n%b\n' \
			"$1" "$2" "$3" "$(echo "$4" | wg pubkey)" "$5" >wg0.conf
		systemctl start wg-quick@wg0`

	hostKey := h.Exec(t, "wg", "genkey")
	peerKey := h.Exec(t, "wg", "genkey")
	h.Exec(t, "sh", "-ec", tunnel, "sh", hostKey, "1", "ListenPort = 51999", peerKey, "")
	peer.Exec(t, "sh", "-ec", tunnel, "sh", peerKey, "2", "", hostKey, "Endpoint = 192.0.2.1:51999")

	// With a new source port, as after a pause, the tunnel is no established connection.
	const login = "systemctl restart wg-quick@wg0; ssh-keyscan -T 20 -t ed25519 10.8.0.1 | grep ssh-ed25519"

	h.declare(coreAppliance + "firewall: {enabled: true}")
	out, code := h.run(apply)
	peer.expect(login, 0)

	if code != 16 || !strings.Contains(out, "would close the tunnel on udp port 51999 (wg0)") {
		t.Fatalf("exit %d:\n%s", code, out)
	}

	h.declare(coreAppliance + "firewall: {enabled: true}\nnetwork: {overlay: {wireguard: {ipv4_address: 10.8.0.1/24, listen_port: 51999}}}")
	h.converge()
	peer.expect(login, 0)
}

func TestAccess_keysThatDiffCannotEvaluate(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin, usedhost.SSHNoPAM)

	const keys = "/home/admin/.ssh/authorized_keys"

	h.declare("users: {admin: {authorized_keys: [KEY]}}")
	h.expect("printf '"+otherKey+"\\n\\0\\n' >>"+keys+"; keel diff", 13, "NUL")
	h.converge()
	h.expect("cat "+keys+"; ! grep other "+keys, 0, "# The laptop")

	h.expect("sed -i 's/^passwd:.*/& sss/' /etc/nsswitch.conf", 0)
	h.declare("users: {ops: {groups: [sudo], authorized_keys: [KEY]}}")
	h.converge()
	h.must(h.administer("ops"))

	h.expect(`echo "SSHD_OPTS='-o AuthorizedKeysFile=/etc/keys/%u'" >/etc/default/ssh; keel diff`, 13, "different arguments")
	h.expect("systemctl restart ssh; keel diff", 14, "users.ops.authorized_keys: drift")
	h.expect(": >/etc/default/ssh; keel diff", 13, "different arguments")

	h.expect(`printf 'AuthorizedKeysCommand /bin/true\nAuthorizedKeysCommandUser nobody\n' >/etc/ssh/sshd_config.d/command.conf
		systemctl restart ssh; echo `+otherKey+" >>/home/ops/.ssh/authorized_keys", 0)
	h.expect(apply, 13, "AuthorizedKeysCommand")
	h.expect("grep other /home/ops/.ssh/authorized_keys", 1)
}
