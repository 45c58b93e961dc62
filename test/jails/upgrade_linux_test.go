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

// upgrade does what the package does: it replaces the binary, and restarts the services that are running.
func (h host) upgrade(binary []byte) {
	h.must(os.WriteFile(h.Root()+installed+".new", binary, 0o755))
	h.sh("mv " + installed + ".new " + installed + "; systemctl try-restart keel-controlplane keel-jail-agent")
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

// TestUpgrade follows the guide, with the default timings. It starts from the binary in KEEL_TEST_PREVIOUS, or
// else from one that only lacks a byte at the end of the new one.
func TestUpgrade(t *testing.T) {
	t.Parallel()

	current, err := os.ReadFile(parts.Keel(t) + "/keel")
	if err != nil {
		t.Fatal(err)
	}

	next := append(current, 0)

	c := bootCluster(t)

	if path := os.Getenv("KEEL_TEST_PREVIOUS"); path != "" {
		previous, err := os.ReadFile(path)
		c.must(err)

		for _, h := range append(c.nodes, c.host) {
			h.upgrade(previous) // nothing runs yet
		}
	}

	o := startObserved(c, defaultTimings())
	before := o.workloads()

	o.operate(o.commands(upgradeGuide, "A jail cluster"))
	o.upgrade(next)
	o.settle()
	o.expectNoFailure("the upgrade of the control plane")

	for i, node := range o.nodes {
		resolve := o.lastingResolver(i)
		resolve()

		node.upgrade(next)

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
