package jails

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/released"
)

const upgradeGuide = "docs/upgrade.md"

// fromRelease is a test whose hosts boot with the package of a released commit.
type fromRelease struct {
	*testing.T

	commit released.Commit
}

// The packages of the tests all have the same version, so apt would not tell them apart.
const installDeb = "dpkg --force-unsafe-io --force-confold -i /tmp/" + parts.DebName

// upgrade installs the current package, and waits until the running services use it.
func (h host) upgrade() {
	parts.WriteDeb(h, h.Root()+"/tmp")
	h.sh(installDeb)
	h.awaitInstalledBinary()
}

// upgradeInterrupted is like upgrade, after a first attempt that ends between the unpacking and the restarts. The
// services are killed in that state.
func (h host) upgradeInterrupted() {
	parts.WriteDeb(h, h.Root()+"/tmp")
	h.sh("dpkg --force-unsafe-io --unpack /tmp/" + parts.DebName + `
		for pid in $(systemctl show -P MainPID keel-controlplane keel-jail-agent | grep '^[1-9]'); do kill -9 $pid; done`)
	h.upgrade()
}

// downgrade installs the package of the test's released commit.
func (h host) downgrade() {
	h.must(os.WriteFile(h.Root()+"/tmp/"+parts.DebName, h.TB.(fromRelease).commit.Deb(h), 0o644))
	h.sh(installDeb)
}

func (h host) awaitInstalledBinary() {
	h.eventually(`for unit in keel-controlplane keel-jail-agent; do
		! systemctl is-enabled $unit || test /proc/$(systemctl show -P MainPID $unit)/exe -ef ` + installed + `; done`)
}

// hasOtherNginx reports whether the test's released commit runs the nginx of the Ingresses with other settings. An
// upgrade or a downgrade then replaces that nginx, as the changelog says.
func (h host) hasOtherNginx() bool { return h.TB.(fromRelease).commit.String() == "59dfac81" }

// replacingNginx runs some work that changes the host's version. If the host must replace its nginx, it waits until that
// is done. The new nginx first runs beside the old one, as a surge replica.
func (h host) replacingNginx(work func()) {
	before := h.sh("pgrep -f '^nginx: master.* -e stderr'")
	work()

	if h.hasOtherNginx() {
		h.eventually("test ! -e /proc/" + before + "; keel get jails ingress | grep 'Running *true'")
	}
}

// jailProcesses returns the main processes of the host's jails, except that of an nginx which must be replaced.
func (h host) jailProcesses() string {
	script := "pgrep -af '^(nginx: master|[a-z/]*sh /app/serve|" + clientCommand + ")'"
	if h.hasOtherNginx() {
		script += " | grep -v -e '-e stderr'"
	}

	return h.sh(script + " | cut -c 1-30 | grep .")
}

// workloads returns the main processes of all jails.
func (o *observed) workloads() string {
	var all []string
	for _, node := range o.nodes {
		all = append(all, node.jailProcesses())
	}

	return strings.Join(all, "\n")
}

// lastingResolver returns a function that resolves a name in a jail on a node. Like nginx, it keeps its socket.
func (o *observed) lastingResolver(node int) (resolve func()) {
	from := o.clients[node].Load()

	socket, err := from.node.DialFrom(o.Context(), from.pid, "udp", "10.79.0.1:53")
	o.must(err)
	o.Cleanup(func() { _ = socket.Close() })

	return func() {
		client := dns.Client{Timeout: 10 * time.Second}
		query := new(dns.Msg).SetQuestion("web.svc.keel.", dns.TypeA)

		if _, _, err := client.ExchangeWithConn(query, &dns.Conn{Conn: socket}); err != nil {
			o.Errorf("a resolver that keeps its socket, on node-%d: %v", node+1, err)
		}
	}
}

// An upgradingCluster is an observed cluster that a released commit has set up.
type upgradingCluster struct {
	*observed

	jails string // their processes, which an upgrade must not restart
}

// bootUpgrading starts the cluster with the default timings. The file ci.json is the context of a user.
func bootUpgrading(c cluster, settings string) upgradingCluster {
	timings := defaultTimings()
	timings.controlPlane = settings

	o := startObserved(c, timings)
	o.login("ci")

	return upgradingCluster{observed: o, jails: o.workloads()}
}

func (o *observed) login(user string) {
	o.operate(fmt.Sprintf("keel cluster login %s --join 192.0.2.2:7620 --context-file %[1]s.json --token $(keel cluster token --role operator)", user))
}

// survived checks that no request has failed during a step, that no row is lost, and that no jail has restarted.
func (c upgradingCluster) survived(step string) {
	c.Helper()
	c.settle()
	c.expectNoFailure(step)

	if now := c.workloads(); now != c.jails {
		c.Fatalf("jails have restarted during %s. Before:\n%s\nAfter:\n%s", step, c.jails, now)
	}

	c.Logf("after %s: %d requests, %d rows", step, c.requests(), c.checkRows())
}

// changeVersion runs some work that changes the version of node-1. The excused clients may fail for a moment.
func (c upgradingCluster) changeVersion(work func(), excused excuse) {
	c.nodes[0].replacingNginx(work)
	c.settle()
	c.awaitStreaks(time.Minute, nobody)

	for p, failures := range c.takeFailures() {
		if outage := last(failures).at.Sub(failures[0].at); !excused(p) || outage > recoveryTime {
			c.Errorf("%s has failed for %s: %v", p.name, outage, failures[0].err)
		}
	}
}

func (c upgradingCluster) visitsOtherNginx(p *probe) bool {
	return p.name == "the Ingress" && c.hasOtherNginx()
}

func (c upgradingCluster) upgradeNodes() {
	for i, node := range c.nodes {
		resolve := c.lastingResolver(i)
		resolve()

		switch i {
		case 0:
			c.changeVersion(node.upgrade, c.visitsOtherNginx)
		case 1:
			node.upgradeInterrupted()
		default:
			node.upgrade()
		}

		c.survived(fmt.Sprint("the upgrade of node-", i+1))
		c.operate(c.commands(upgradeGuide, "Check a node"))
		resolve()
	}

	const documents = " --context-file ci.json -f db.json -f web.json -f fast.json"

	c.sh("keel apply --wait" + documents + "; keel diff" + documents)
	c.survived("applying the same documents")
}

// approveNodes ends a restore.
func (c upgradingCluster) approveNodes() {
	c.eventually(asOperator + `for node in $(keel get nodes | awk '/AwaitingApproval/ { print $1 }'); do keel cluster approve $node; done
		test $(keel get nodes | grep -c Alive) = 3`)
}

// TestUpgrade_ofACluster follows the guide with the embedded store, restores an old backup, and finally goes back.
func TestUpgrade_ofACluster(t *testing.T) {
	t.Parallel()

	released.Each(t, func(t *testing.T, commit released.Commit) {
		hosts := bootCluster(fromRelease{t, commit})
		repository := startRestServer(t, hosts.network, 0)

		hosts.installRestic()
		hosts.write("/etc/keel/backup.env", "RESTIC_REPOSITORY="+repository.url+"/cluster/\nRESTIC_PASSWORD=hunter2\n")
		hosts.sh("chmod 600 /etc/keel/backup.env")

		c := bootUpgrading(hosts, "backup-credentials: /etc/keel/backup.env, backup-interval: 5s")
		c.settle()
		c.eventually("curl -s 127.0.0.1:7624/metrics | grep -x 'keel_cluster_backup_pending 0'")

		// Later backups go elsewhere, so that the latest one in this repository is that of the released commit.
		c.sh("systemctl stop keel-controlplane; cp -p /etc/keel/backup.env old.env; sed -i s,/cluster/,/later/, /etc/keel/backup.env")
		c.sh("systemctl start keel-controlplane")
		c.settle()

		c.operate(c.commands(upgradeGuide, "A jail cluster"))
		c.upgradeInterrupted()
		c.survived("the upgrade of the control plane")
		c.upgradeNodes()

		c.sh(`systemctl stop keel-controlplane; rm -r /var/db/keel-controlplane /etc/keel/keel.yaml
			keel cluster restore --backup-credentials /root/old.env`)
		c.approveNodes()
		c.survived("the restore of an old backup")
		c.sh("keel get services --context-file ci.json | grep web")

		// While an agent refuses its credentials, its node is dead to the cluster. Only the relay can retry a connection.
		c.changeVersion(c.goBack, func(p *probe) bool { return p.service == "fast" || c.visitsOtherNginx(p) })
		c.survived("the downgrade")
	})
}

// goBack downgrades the whole cluster, after the current Keel has written the store, a context and credentials.
func (c upgradingCluster) goBack() {
	const (
		refusal  = "written by a newer Keel"
		checksum = "cksum /var/db/keel-controlplane/cluster.db"
	)

	c.login("alice")

	rejoined := c.nodes[0]
	rejoin := func() {
		token := c.operate("keel cluster token --node node-1")
		rejoined.sh("sed -i 's/token: .*/token: " + token + "/' /etc/keel/keel.yaml; systemctl restart keel-jail-agent")
	}

	rejoin()
	rejoined.eventually(`grep '"formatVersion":2' /var/db/keel/cluster-credentials.json`)

	for _, node := range c.nodes {
		node.downgrade()
	}

	rejoined.eventually("journalctl -u keel-jail-agent | grep '" + refusal + "'")

	c.sh("systemctl stop keel-controlplane")
	stored := c.sh(checksum)

	c.downgrade()
	c.fails("keel controlplane", refusal)
	c.fails("keel get nodes --context-file alice.json", refusal)
	c.prints(checksum, "^"+stored+"$")

	c.fails(asOperator+"keel get nodes", refusal) // the restore has written that file
	c.sh("mv " + operatorContext + " /root\n" + c.commands(upgradeGuide, "Downgrade a jail cluster"))
	c.eventually(asOperator + "keel get nodes")

	rejoined.sh("mv /var/db/keel/cluster-credentials.json /root")
	rejoin()

	c.approveNodes()
}

// TestUpgrade_ofControlPlanesOnEtcd lets both versions lead in turn, until the last control plane is upgraded.
func TestUpgrade_ofControlPlanesOnEtcd(t *testing.T) {
	t.Parallel()
	parts.Need(t, "etcd")

	released.Each(t, func(t *testing.T, commit released.Commit) {
		const (
			store  = `store: etcd, etcd-endpoints: ["https://192.0.2.2:2379"], etcd-ca: /etc/keel/ca.pem`
			events = asOperator + "keel get events cluster | grep "
		)

		hosts := bootCluster(fromRelease{t, commit})
		hosts.install(parts.Path("etcd"))
		hosts.sh(`systemd-run -u etcd etcd --data-dir /var/lib/etcd --unsafe-no-fsync --cert-file /root/cert --key-file /root/key \
			--listen-client-urls https://192.0.2.2:2379 --advertise-client-urls https://192.0.2.2:2379`) // the registry's certificate

		c := bootUpgrading(hosts, store)
		first := c.host
		second := c.addHost("192.0.2.22")

		second.write("/etc/keel/ca.pem", c.sh("cat /etc/keel/ca.pem"))
		c.sh(`sed -i 's/"192.0.2.2:7620"/&, "192.0.2.22:7620"/' ci.json ` + operatorContext)

		for _, h := range []host{first, second} {
			h.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620", "192.0.2.22:7620"], `+store+"}")
			h.sh("systemctl enable keel-controlplane; systemctl restart keel-controlplane")
		}

		c.survived("adding a control plane")

		// The old control plane is down, and so might be upgraded already. The store must wait nevertheless.
		first.upgrade()
		second.sh("systemctl stop keel-controlplane")
		c.eventually(events + "'StoreUpgradePending.*192.0.2.22:7620'")
		c.login("alice")
		c.operate(c.applying(c.site("web")) + " --wait")
		c.settle()
		c.jails = c.workloads()

		first.sh("systemctl stop keel-controlplane")
		second.sh("systemctl start keel-controlplane")
		c.survived("the return of the old leader")
		c.operate("keel get identities | grep alice; keel status | grep 'Certificate: ingress/shop'")

		first.sh("systemctl start keel-controlplane")
		c.sh("! { " + events + "StoreUpgraded; }")

		second.upgrade()
		c.eventually(events + "StoreUpgraded")
		c.survived("the upgrade of the control planes")
		c.upgradeNodes()

		second.downgrade()
		second.eventually("journalctl -u keel-controlplane | grep 'written by a newer Keel'")
		c.survived("the downgrade of a standby")
	})
}

// TestUpgrade_ofOneHost follows the application of the guide to unattended updates through an upgrade and a downgrade.
func TestUpgrade_ofOneHost(t *testing.T) {
	t.Parallel()

	released.Each(t, func(t *testing.T, commit released.Commit) {
		n := bootNightlyShop(fromRelease{t, commit})
		repository := startRestServer(t, n.registry.network, 0)

		n.installRestic()
		n.write("/root/secret.yaml", repository.secret("shop"))
		n.sh(`keel apply -f secret.yaml
			echo 'volumes: {data: {x-keel: {backup: {secret: backups, every: 24h}}}}' >>/srv/shop/compose.override.yaml`)

		n.compose("up --wait", "")
		n.follow("", updatesGuide, "Turn the timer on")
		n.morning()

		backup := regexp.MustCompile(`backup (\w+) of`).FindStringSubmatch(n.sh("keel volume backup shop-data"))[1]
		rowsInBackup := n.rows

		n.goodNight()
		n.morning()

		before := n.jailProcesses()

		n.whileAddingRows(func() {
			n.replacingNginx(n.upgradeInterrupted)

			// The new agent verifies the old backup at once, with a copy of the jail.
			n.eventually("keel status | grep 'backups last verified'")
			n.eventually("keel status | grep 'no problems'")

			if after := n.jailProcesses(); after != before {
				t.Errorf("the jails' processes were %q, and are now %q", before, after)
			}
		}, n.hasOtherNginx())

		n.whileAddingRows(func() {
			// The new agent knows the release that the old one has made.
			n.compose("rollback", "")
			n.prints(storefront, fmt.Sprintf("^version-%d ", n.good-1))

			n.goodNight()
		}, false)

		n.morning()
		n.badNight()
		n.morning()

		n.moveProject()
		n.goodNight()
		n.morning()

		n.sh("keel volume restore shop-data " + backup + " --yes")
		n.rows = rowsInBackup
		n.morning()

		// The older Keel refuses the records of the last release, and leaves them for the current one.
		n.downgrade()
		n.awaitInstalledBinary()
		n.eventually("keel get jails | grep 'shop-web.*written by a newer Keel'")

		n.upgrade()
		n.eventually("keel status && " + storefront)
		n.morning()

		steps := doctest.Section(t, upgradeGuide, "Downgrade a host").Blocks(t, "sh")
		n.sh(n.prelude + steps[0])
		n.downgrade()
		n.eventually("keel get jails")
		n.sh(n.prelude + steps[1])

		n.morning()
		n.goodNight()
		n.morning()
	})
}

// whileAddingRows lets a visitor add rows during some work. No request may fail, except for a few connections
// while nginx is replaced.
func (n *nightlyShop) whileAddingRows(work func(), replacesNginx bool) {
	n.Helper()
	n.write("/root/visitor", "until test -e /root/enough; do "+storefront+"/?insert >>/root/pages 2>>/root/failures; sleep 0.2; done")
	n.sh("rm -f enough pages failures; systemd-run -q -u visitor sh /root/visitor")

	work()

	n.eventually("touch enough; ! systemctl is-active visitor")

	failures := "^$"
	if replacesNginx {
		failures = `^(.*(Failed to connect|Connection reset).*\n?){0,15}$`
	}

	n.prints("cat failures", failures)
	n.rows += must.Get(strconv.Atoi(n.sh("grep -c version pages")))
}

// moveProject leaves a symlink in the place of the project.
func (n *nightlyShop) moveProject() {
	n.sh("mkdir /data; mv /srv/shop /data; ln -s /data/shop /srv/shop")
}
