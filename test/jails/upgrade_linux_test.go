package jails

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/test/support/parts"
)

const upgradeGuide = "docs/guides/upgrade.md"

// upgrade installs a later package, whose binary has one more byte, and waits until the running services use it.
func (h host) upgrade() {
	parts.WriteDeb(h, h.Root()+"/tmp")

	h.sh(`cd /tmp; dpkg-deb -R ` + parts.DebName + ` later; rm later/DEBIAN/md5sums; sed -i /^$/d later/DEBIAN/conffiles
		sed -i 's/^Version: .*/&+later/' later/DEBIAN/control
		printf '\0' >>later` + installed + `
		dpkg-deb -Z none -b later later.deb
		apt-get install -y -o Dpkg::Options::=--force-unsafe-io ./later.deb; rm -r later *.deb`)

	h.eventually(`pids=$(systemctl show -P MainPID keel-controlplane keel-jail-agent | grep '^[1-9]')
		for pid in $pids; do test /proc/$pid/exe -ef ` + installed + `; done`)
}

// workloads returns the main processes of all jails.
func (o *observed) workloads() string {
	var all []string
	for _, node := range o.nodes {
		all = append(all, node.sh("pgrep -af '^(nginx: master|"+clientCommand+")' | cut -c 1-20"))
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

// TestUpgrade follows the guide, with the default timings. It starts from the binary in KEEL_TEST_PREVIOUS, or else from
// the current one.
func TestUpgrade(t *testing.T) {
	t.Parallel()

	c := bootCluster(t)

	if path := os.Getenv("KEEL_TEST_PREVIOUS"); path != "" {
		previous, err := os.ReadFile(path)
		c.must(err)

		for _, h := range append(c.nodes, c.host) {
			c.must(os.WriteFile(h.Root()+installed, previous, 0o755)) // nothing runs yet
		}
	}

	o := startObserved(c, defaultTimings())
	before := o.workloads()

	o.operate(o.commands(upgradeGuide, "A jail cluster"))
	o.upgrade()
	o.settle()
	o.expectNoFailure("the upgrade of the control plane")

	for i, node := range o.nodes {
		resolve := o.lastingResolver(i)
		resolve()

		node.upgrade()

		o.settle()
		o.operate(o.commands(upgradeGuide, "Check a node"))

		resolve()
		o.expectNoFailure(fmt.Sprint("the upgrade of node-", i+1))
	}

	o.operate("keel apply --wait -f db.json -f web.json -f fast.json; keel diff -f db.json -f web.json -f fast.json")
	o.expectNoFailure("applying the same documents")

	if after := o.workloads(); after != before {
		t.Errorf("jails have restarted. Before:\n%s\nAfter:\n%s", before, after)
	}

	t.Logf("%d requests, %d rows", o.requests(), o.checkRows())
}

func TestUpgrade_ofOneHost(t *testing.T) {
	t.Parallel()

	const workloads = "pgrep -of '^nginx: master'; pgrep -of '^[a-z/]*httpd '"

	s := bootShop(t)
	s.declare(defaultCheck + shortMonitor)

	for range 2 {
		s.publish("")
		s.compose("up --wait", "")
	}

	before := s.sh(workloads)

	s.underLoad(func() {
		s.upgrade()
		s.eventually("keel status | grep 'no problems'")

		if after := s.sh(workloads); after != before {
			t.Errorf("the jails' processes were %q, and are now %q", before, after)
		}

		// The new agent knows the release that the old one has made.
		s.compose("rollback", "")
	})

	s.serves(1)
}
