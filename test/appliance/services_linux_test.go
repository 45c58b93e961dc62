package appliance

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/usedhost"
)

func TestDatabase_isNotWrittenWhileItsRoleIsUnknown(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.MariaDB)

	// This is what remains of a replica that was promoted with STOP SLAVE alone.
	h.expect(`mariadb -e "CHANGE MASTER TO MASTER_HOST='192.0.2.9'"`, 0)

	for _, role := range []string{"primary", "standalone", "replica, replication: {primary: {host: 192.0.2.9}}"} {
		h.declare("database: {server: {engine: mariadb, role: " + role + "}}")

		out, code := h.run(apply)
		h.must(h.observer.WriteRow(t.Context()))
		h.expect("ls /etc/mysql/mariadb.conf.d/*keel*", 2)

		if code != 16 {
			t.Errorf("%s: exit %d:\n%s", role, code, out)
		}
	}

	h.declare("database: {server: {engine: mariadb, role: standalone}}")
	h.expect(`mariadb -e 'RESET SLAVE ALL'; keel diff`, 0)
	h.expect(`printf '# written by keel\n[mysqld]\nread_only = ON\n' >/etc/mysql/mariadb.conf.d/99-keel-read-only.cnf; keel diff`,
		14, "apply would remove")
	h.converge()

	h.expect(`printf '[mysqld]\nread-only\n' >/etc/mysql/conf.d/fence.cnf; keel diff`, 14, "reject writes after a restart")
}

func TestMail_survivesARenameAndANewAlias(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Hosts, usedhost.Mail)

	h.declare("instance: {hostname: web1}\nsecurity: {alerts: ops@example.org}")
	h.converge()
	h.must(h.mail("sales@acme.example"))
	h.must(h.mail("sales@acme.corp.example"))

	subject, err := h.observer.SendMail(t.Context(), h.Host, "root@web1.corp.example")
	h.must(err)
	h.must(h.observer.AwaitRelayed(t.Context(), "ops@example.org", subject))
	h.expect("cat /etc/mailname; hostname -f; getent hosts acme.prod.example.org", 0, "acme.example\nweb1.corp.example\n")

	h.expect("postconf -e default_transport=error; keel diff", 14, "ops@example.org, which gets no mail")
	h.expect("postconf -e default_transport=smtp", 0)

	h.expect(`echo 'root sales' >/etc/postfix/virtual; postmap /etc/postfix/virtual
postconf -e virtual_alias_maps=hash:/etc/postfix/virtual; keel diff`, 14, "ops@example.org, which gets no mail")
	h.expect("echo 'info sales' >/etc/postfix/virtual; postmap /etc/postfix/virtual; keel diff", 0)
	h.expect("postconf -X virtual_alias_maps", 0)

	h.declare("security: {alerts: nobody-here@acme.example}")
	h.expect(apply, 16, "would not arrive")

	h.declare("security: {alerts: skip}")
	h.converge()
	h.must(h.mail("root@acme.example"))

	h.declare("instance: {hostname: db, fqdn: db.corp.example}")
	h.expect(apply, 16, "gives the name db to 198.51.100.8")
	h.expect("getent hosts db", 0, "198.51.100.8")
}

func TestMonit_leavesHealthyServicesAlone(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin, usedhost.SSHIPv4, usedhost.MonitWeb)

	h.expect(`for unit in ssh redis-server; do
		mkdir -p /etc/systemd/system/$unit.service.d
		printf '[Service]\nExecStartPost=+/usr/bin/mktemp /run/started-%%p.XXX\n' >/etc/systemd/system/$unit.service.d/count.conf
	done; systemctl daemon-reload`, 0)

	expectStarts := func(unit string, want int) {
		t.Helper()
		h.expect("echo started $(find /run -maxdepth 1 -name 'started-"+unit+".*' | wc -l) times", 0, fmt.Sprint("started ", want, " times"))
	}

	// A check that always fails writes a line in each cycle.
	h.expect(`printf 'set daemon 1\ncheck file cycle with path /missing\n' >/etc/monit/conf.d/fast`, 0)

	awaitCycles := func() {
		t.Helper()
		h.expect(": >/var/log/monit.log", 0)
		h.await(`test "$(grep -c "'cycle' file doesn't exist" /var/log/monit.log)" -ge 10`)
	}

	h.declare(coreAppliance + monitored + "overlays: {cache: enabled}")
	h.converge()
	h.must(h.observer.ViewMonit(t.Context()))

	h.expect("systemctl stop redis-server", 0)
	h.await("systemctl is-active redis-server")
	awaitCycles()
	expectStarts("ssh", 0)
	expectStarts("redis-server", 2)
	h.expect("keel diff", 0)

	// sshd moves to another address.
	h.expect("echo 'ListenAddress 192.0.2.1' >/etc/ssh/sshd_config.d/one.conf; systemctl restart ssh", 0)
	awaitCycles()
	expectStarts("ssh", 1)
	h.expect("keel diff", 14, "+check host keel-check-sshd with address 192.0.2.1")
	h.converge()

	for edit, want := range map[string]string{
		"monit unmonitor all":       "monitor.status: drift",
		"systemctl disable monit":   "does not start at boot",
		"rm /etc/keel/monitor.json": "apply would write /etc/keel/monitor.json",
	} {
		h.expect(edit+"; keel diff", 14, want)
		h.converge()
	}

	// A server that hangs is restarted.
	hung := h.expect("pid=$(pidof redis-server); kill -STOP $pid; printf $pid", 0)
	h.await("systemctl show -p SubState redis-server | grep -v running || ! kill -0 " + hung)
	h.run("kill -KILL " + hung)
}

func TestMonit_sendsMail(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin, usedhost.Hosts, usedhost.Mail)

	h.expect("echo 'set daemon 1' >/etc/monit/conf.d/fast", 0)
	h.declare(coreAppliance + strings.Replace(monitored, "notify: {", "notify: {email: true, ", 1) +
		"overlays: {cache: enabled}\nsecurity: {alerts: ops@example.org}")
	h.converge()

	h.expect("systemctl mask --now redis-server", 0)
	h.must(h.observer.AwaitRelayed(t.Context(), "ops@example.org", "is failing"))
}

func TestMonit_readsASecretThatItsSandboxHides(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin)

	h.expect(`echo 'set daemon 1' >/etc/monit/conf.d/fast; umask 077; echo http://127.0.0.1:8080/ >/root/hook
		systemd-run -q socat -u TCP-LISTEN:8080,fork,reuseaddr OPEN:/run/alerts,creat,append`, 0)
	h.declare(coreAppliance + strings.Replace(monitored, `"https://alerts.example.org/hunter2"`, "{file: /root/hook}", 1) +
		"overlays: {cache: enabled}")
	h.converge()

	h.expect("systemctl mask --now redis-server", 0)
	h.await("grep 'is failing' /run/alerts")
}

func TestFirewall_reportsPortsThatUFWCloses(t *testing.T) {
	t.Parallel()
	h := bootRoot(t, "server-root", "touch usr/lib/systemd/system/redis-server.service") // for the overlay cache

	h.declare(coreAppliance + "firewall: {enabled: true}")
	h.expect("apt-get install -y ufw", 0)
	h.converge()

	h.expect("ufw logging off; ufw allow 25; ufw allow 2000:4000/tcp; ufw --force enable", 0)

	if _, err := h.observer.Dial(t.Context(), 22); err == nil {
		t.Fatal("port 22 is open")
	}

	const remedy = "ufw allow 22/tcp"

	h.expect("keel diff", 14, "closed by ufw", remedy)
	h.expect(apply, 16, remedy)
	h.expect(remedy+"; keel diff", 0)

	conn, err := h.observer.Dial(t.Context(), 22)
	h.must(err)
	h.must(conn.Close())
}

func TestFirewall_reportsPortsThatFirewalldCloses(t *testing.T) {
	t.Parallel()
	h := bootRoot(t, "server-root", "touch usr/lib/systemd/system/redis-server.service") // for the overlay cache

	h.declare(coreAppliance + "firewall: {enabled: true}")
	h.expect("apt-get install -y firewalld; systemctl stop firewalld", 0)
	h.converge()

	h.expect("systemctl start firewalld; firewall-cmd --permanent --add-port=25/tcp --add-port=2000-4000/tcp; firewall-cmd --reload; keel diff", 0)
	h.expect("firewall-cmd --permanent --remove-service=ssh; firewall-cmd --reload", 0)

	if _, err := h.observer.Dial(t.Context(), 22); err == nil {
		t.Fatal("port 22 is open")
	}

	const remedy = "firewall-cmd --permanent --zone=public --add-port=22/tcp; firewall-cmd --reload"

	h.expect("keel diff", 14, "closed by firewalld", remedy)
	h.expect(remedy+"; keel diff", 0)

	conn, err := h.observer.Dial(t.Context(), 22)
	h.must(err)
	h.must(conn.Close())
}

func TestFirewall_survivesOtherPrograms(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin, usedhost.OtherFirewall)

	h.expect("ip link add guests type bridge; systemd-run -q socat TCP-LISTEN:8080,fork,reuseaddr /dev/null", 0)
	h.await("ss -lnt | grep 8080")

	h.declare(coreAppliance + "firewall: {enabled: true}")
	h.expect(apply+" --dry-run", 0, "the ruleset closes tcp 0.0.0.0:8080 (socat)", "+table inet keel")
	h.converge()

	for _, edit := range []string{
		"ip link add docker0 type bridge",
		"ip link add br-app type bridge",
		"ip link del guests",
		"systemctl restart nftables",
		"systemctl reload nftables",
		"systemctl stop nftables",
		"systemctl start nftables",
	} {
		h.expect(edit+"; keel diff", 0)
	}

	if _, err := h.observer.Dial(t.Context(), 8080); err == nil {
		t.Error("port 8080 is open")
	}

	// systemd applies these to the unit too.
	for _, dir := range []string{"/etc/systemd/system/keel-.service.d", "/etc/systemd/system/service.d"} {
		h.expect(`mkdir -p `+dir+`; printf '[Service]\nTimeoutStopSec=9\n' >`+dir+`/site.conf; keel diff`, 0)
		h.expect(`printf '[Unit]\nConditionPathExists=/no\n' >`+dir+`/site.conf; keel diff`, 14, "site.conf overrides")
		h.expect("rm -r "+dir, 0)
	}

	h.expect("keel undo; nft list tables", 0, "table inet site")

	conn, err := h.observer.Dial(t.Context(), 8080)
	h.must(err)
	h.must(conn.Close())
}

func TestCheck_reportsNewDriftOnce(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Hosts, usedhost.Mail)

	const (
		check   = "systemctl start keel-spec-check.service; cat /var/lib/prometheus/node-exporter/keel.prom"
		alerted = "ops@example.org"
	)

	h.declare("security: {alerts: ops@example.org}\nlocale: {timezone: Asia/Tokyo}\nmonitor: {enabled: true, notify: {email: true}}")
	h.converge()

	// With seconds for its minutes, the timer runs the service, and then again.
	h.expect(`mkdir -p /var/lib/prometheus/node-exporter
		sed -i 's/=[0-9]*min$/=1s/; /^.Timer/a AccuracySec=100ms' /etc/systemd/system/keel-spec-check.timer
		systemctl enable --now keel-spec-check.timer`, 0)

	for range 2 {
		h.await("rm /var/lib/prometheus/node-exporter/keel.prom")
	}

	h.expect("systemctl disable --now keel-spec-check.timer; systemctl start keel-spec-check.service; systemctl reset-failed", 0)
	h.expect(check, 0, `keel_spec_fields{status="drift"} 0`, "keel_spec_check_success 1")

	h.expect("ln -sf /usr/share/zoneinfo/Europe/Lisbon /etc/localtime; "+check, 0, `keel_spec_fields{status="drift"} 1`)
	h.expect(check, 0)
	h.converge()
	h.expect(check, 0)

	h.must(h.observer.AwaitRelayed(t.Context(), alerted, "matches its spec again"))
	h.await("mailq | grep 'is empty'")

	if n := h.observer.Relayed(alerted, "differs from its spec: locale.timezone (drift)"); n != 1 {
		t.Errorf("the drift was reported %d times", n)
	}

	h.declare("unknown: 1")
	h.expect("keel spec check || cat /var/lib/prometheus/node-exporter/keel.prom", 0, "keel_spec_check_success 0")
}

func TestUndo_protectsLaterChanges(t *testing.T) {
	t.Parallel()
	h := boot(t, usedhost.Admin, usedhost.Hosts)

	h.expect("echo Etc/UTC >/etc/timezone", 0) // as after an upgrade from Debian 12
	h.declare("instance: {hostname: web1}\nlocale: {timezone: Asia/Tokyo}\nusers: {ops: {shell: /bin/bash}}")
	h.converge()
	h.converge("0 change(s)")

	h.expect("echo '198.51.100.9 backup' >>/etc/hosts; echo Europe/Rome >/etc/timezone; useradd dana; touch ~ops/notes", 0)
	h.expect("keel undo", 16,
		"restore /etc/hosts: lines that were edited later are kept", "leave /home/ops", "kept /etc/timezone")
	h.expect("hostname -f; getent hosts backup; id dana; ! id ops; pwck -qr || test $? = 2", 0, "acme.corp.example")
	h.expect("keel undo --force; keel undo", 0, "restore /etc/timezone", "nothing to undo")

	// The kernel's name follows its file.
	h.declare("instance: {hostname: web2}")
	h.expect(apply+"; echo web3 >/etc/hostname; hostname web3; keel undo", 16, "kept /etc/hostname")
	h.expect("hostname", 0, "web3")

	// A new user stays once she has a password.
	h.declare("users: {eve: {shell: /bin/sh}}")
	h.expect(apply+"; echo eve:secret | chpasswd; keel undo", 16, "kept user eve")
	h.expect("id eve", 0)
}
