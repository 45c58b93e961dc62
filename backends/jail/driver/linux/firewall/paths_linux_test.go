package firewall

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/netpaths"
	"github.com/tlspu/keel/test/support/statetest"
)

// populate creates the jails of a scenario, and returns all machines by name.
func populate(scenario netpaths.Scenario, lan *box, nodes ...*node) map[string]*box {
	boxes := map[string]*box{netpaths.LAN: lan}

	for i, n := range nodes {
		boxes[netpaths.Node(i)] = n.box

		for _, jail := range scenario.Jails(i) {
			boxes[jail.Name] = n.jail(jail.Name, jail.Access)

			for port, hostIP := range jail.Ports {
				n.publish(boxes[jail.Name], hostIP, port)
			}
		}

		n.update(func(c *Config) { c.Policy = scenario.Policy(i) })
	}

	return boxes
}

func pathsOf(scenario netpaths.Scenario, boxes map[string]*box) (paths []path) {
	for _, p := range scenario.Paths {
		paths = append(paths, path{from: boxes[p.From], to: boxes[p.To], open: p.Open, via: p.Via, source: p.Source})
	}

	return paths
}

func TestPaths_onOneHost(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	host := newNode(lan, 1)
	private := host.behind(lan)

	scenario := netpaths.OneHost()
	boxes := populate(scenario, lan, host)
	boxes[netpaths.Private] = private

	blog := boxes["blog"]
	web := boxes["web"]
	db := boxes["db"]

	// With CAP_NET_ADMIN, a jail can address its neighbour's MAC.
	blog.ip("route add %s dev eth0; neighbour add %[1]s lladdr %s dev eth0", web.address, web.mac())

	paths := append(pathsOf(scenario, boxes),
		// The host is no router.
		closed(lan, private), closed(private, lan),

		// Linux also forwards to link-local addresses.
		open(web, lan).at("169.254.169.254:53"), open(boxes["trusted"], lan).at("169.254.169.254:80"),

		// A jail cannot even forge the address of its neighbour.
		closed(blog, db).as(web.address.String()),
	)

	host.withAndWithoutBridgeNetfilter(func(when string) {
		expect(t, when, paths...)

		if _, err := open(blog, db).dial("tcp4"); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%s: got %v, want a refusal", when, err)
		}
	})

	status := host.status()
	for jail, want := range map[string]string{"blog": "jail db: add blog", "joiner": "192.0.2.254: add this jail to a network"} {
		if got := status.Config.Policy.Explain(jail, status.Refusals); !strings.Contains(got, want) {
			t.Errorf("the explanation for %s is %q, want %q", jail, got, want)
		}
	}
}

// join makes a node one of netpaths.TwoNodes.
func (n *node) join(other *node) {
	n.ip("route add %s via %s src %s", other.gateway.Masked(), other.address, n.gateway.Addr())
	n.ip("route add unreachable 10.78.0.0/16; route add local 10.79.0.0/29 dev lo")
	n.serve(driver.RelayPort)

	n.update(func(c *Config) {
		c.Cluster = netip.MustParsePrefix("10.78.0.0/16")
		c.Services = netip.MustParsePrefix("10.79.0.0/16")
		c.Subnet = n.gateway.Masked()
		c.Policy.SetCluster(c.Subnet, netpaths.TwoNodes().Network())
		c.Frontends = netpaths.Frontends()
	})
}

func TestPaths_acrossNodes(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	a := newNode(lan, 1)
	b := newNode(lan, 2)

	scenario := netpaths.TwoNodes()
	boxes := populate(scenario, lan, a, b)

	web := boxes["web"]
	blog := boxes["blog"]
	plain := boxes["plain"]
	db := boxes["db"]
	worker := boxes["worker"]
	remote := boxes["remote"]

	a.join(b)
	b.join(a)

	b.withAndWithoutBridgeNetfilter(func(when string) {
		expect(t, when, append(pathsOf(scenario, boxes), closed(blog, a.box).at("10.79.0.3:7625"))...)
	})

	if !open(web, a.box).at("10.79.0.3:80").connects() {
		t.Error("web does not reach the relay")
	}

	b.set(db, app("blog"))
	fresh := b.jail("fresh", app("shop"))
	unknown := a.jail("unknown", app("blog"))

	expect(t, "while one node is outdated",
		closed(web, db), closed(web, db).at("10.79.0.2:80"), closed(db, web), closed(worker, db),
		closed(plain, fresh), closed(fresh, plain), closed(unknown, remote))

	if counted := a.nft("list set ip keel-jails dns-clients"); !strings.Contains(counted, blog.address.String()+" limit rate over") {
		t.Errorf("the queries of a jail are not limited: %s", counted)
	}

	// Operators save their rules that way, and load them at boot.
	a.publish(web, "", 8000)
	a.nft("flush ruleset\n" + a.nft("list ruleset"))
	expect(t, "with rules that nft has listed", open(web, worker), closed(blog, worker), open(lan, web).at("192.0.2.1:8000"))
}

func TestPaths_endWithTheirPermission(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	host := newNode(lan, 1)
	client := host.jail("client", app("shop"))
	server := host.jail("server", app("shop"))
	host.publish(server, "", 8000)

	endsWith := func(p path, change func()) {
		t.Helper()

		conn, err := p.dial("tcp4")
		must.NoError(t, err)

		defer conn.Close() //nolint:errcheck // only a probe

		for _, want := range []bool{true, false} {
			_ = conn.SetDeadline(time.Now().Add(timeoutFor(want)))
			_, _ = conn.Write([]byte("x"))

			if _, err := conn.Read(make([]byte, 1)); (err == nil) != want {
				t.Errorf("got %v, want an echo: %t", err, want)
			}

			change()
		}
	}

	endsWith(open(client, server), func() { host.set(server, app("shop", "other")) })

	endsWith(open(lan, server).at("192.0.2.1:8000"), func() {
		host.update(func(c *Config) {
			clear(c.Targets)
			c.Policy.SetJail("successor", isolation.Jail{Address: server.prefix()})
		})
	})
}

func TestPaths_stayClosedThroughAReload(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	host := newNode(lan, 1)
	web := host.jail("web", app("shop"))
	db := host.jail("db", app("shop"))
	blog := host.jail("blog", app("blog"))

	host.nft("flush ruleset")
	expect(t, "without the table", closed(blog, db), closed(lan, db), closed(host.box, db))

	var keeper sync.WaitGroup
	t.Cleanup(keeper.Wait)

	keeper.Go(func() {
		_ = netthread.In(host.path, func() error {
			monitor, err := nft.NewMonitor()
			if err == nil {
				context.AfterFunc(t.Context(), func() { _ = monitor.Close() })
				New(filepath.Dir(host.firewall.path)).keep(t.Context(), monitor)
			}

			return err
		})
	})

	expect(t, "with a keeper", open(web, db))

	outdated := host.nft("list ruleset")
	host.set(web, app("blog"))
	host.nft("flush ruleset\n" + outdated)

	if !open(web, blog).delivers(t) {
		t.Error("the outdated rules have stayed")
	}

	private := host.behind(lan)
	expect(t, "with a new interface", open(web, private))
	expect(t, "in the end", closed(web, db), closed(private, lan))
}

func TestForwarding_leavesOthersAlone(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	host := newNode(lan, 1)
	private := host.behind(lan)

	expectSettings := func(want string) {
		t.Helper()

		got := host.run("", "cat", forwardingFile("all"), forwardingFile("eth0"), forwardingFile("eth1"))
		if got = strings.ReplaceAll(got, "\n", ""); got != want {
			t.Errorf("all, eth0 and eth1 forward: %s, want %s", got, want)
		}
	}

	host.sysctl("ipv4/conf/eth1/forwarding", "1")
	web := host.jail("web", app(""))
	expectSettings("011")
	expect(t, "with one forwarding interface", open(private, lan).as(private.address.String()), closed(lan, private))

	host.update(func(c *Config) { c.Policy.RemoveJail("web") })
	expectSettings("001")

	host.set(web, app(""))
	host.sysctl("ipv4/ip_forward", "1")
	host.update(func(*Config) {})
	expect(t, "on a router", open(lan, private), closed(lan, web))

	host.update(func(c *Config) { c.Policy.RemoveJail("web") })
	expectSettings("111")
}

func TestStatus_noticesEachChange(t *testing.T) {
	t.Parallel()

	host := newNode(newLAN(t), 1)
	web := host.jail("web", app("shop"))
	host.publish(web, "", 8000)

	for _, damage := range []string{
		"flush ruleset",
		"insert rule T departure accept",
		"flush chain T metadata; add rule T metadata accept; add rule T metadata drop; add rule T metadata drop; add rule T metadata drop",
		"add table T { flags dormant; }",
		"add chain T forward { policy drop; }",
		"flush chain T isolation; delete chain T isolation",
		"add element T known { 10.78.1.9 }",
		"flush set T known",
		"flush map T clients; add element T clients { 10.78.1.2 : jump metadata }",
		"flush map T tcp-on-all; add element T tcp-on-all { 8000 : 10.78.1.2 . 81 }",
	} {
		host.nft(strings.ReplaceAll(damage, "T", "ip "+TableName))

		if host.status().Intact {
			t.Errorf("%s went unnoticed", damage)
		}

		host.update(func(*Config) {})
		host.nft("add table inet other; delete table inet other")

		if !host.status().Intact {
			t.Fatalf("%s was not repaired", damage)
		}
	}

	host.do(func() error {
		for mac, want := range map[driver.MAC]bool{web.mac(): true, {2}: false} {
			if got, err := LinkFilter(web.prefix(), mac, bridgeMAC()).IsAttached(web.link); got != want || err != nil {
				t.Errorf("the filter for %s is attached: %t, %v", mac, got, err)
			}
		}

		return nil
	})
}

func TestConfig_isUnknownIfItsFileIsDamaged(t *testing.T) {
	f := New(t.TempDir())
	must.NoError(t, os.WriteFile(f.path, []byte("{"), 0o600))

	if _, err := f.Config(); err == nil {
		t.Error("got no error")
	}
}

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[record](t, recordFormat(), "testdata/state-*/firewall.json")
}

func TestPublishedPort_getsTheFirstPacketOfANeighbour(t *testing.T) {
	t.Parallel()

	host := newNode(newLAN(t), 1)
	web := host.jail("web", app("shop"))
	blog := host.jail("blog", app("blog"))
	host.publish(web, "", 8080)

	host.withAndWithoutBridgeNetfilter(func(when string) {
		host.ip("neighbour flush dev keel0")

		conn, err := open(blog, web).at("192.0.2.1:8080").dial("udp4")
		must.NoError(t, err)

		_, err = conn.Write([]byte(when))
		must.NoError(t, errors.Join(err, conn.Close()))

		err = wait.Poll{Interval: time.Millisecond, Timeout: timeoutFor(true)}.Until(t.Context(), func() (bool, error) {
			_, hasArrived := web.datagrams.Load(when)
			return hasArrived, nil
		})
		if err != nil {
			t.Errorf("%s: %v", when, err)
		}
	})
}
