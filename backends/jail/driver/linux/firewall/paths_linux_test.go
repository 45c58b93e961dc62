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

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/backends/jail/isolation"
	"github.com/tlspu/keel/test/statetest"
)

func TestPaths_onOneHost(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	host := newNode(lan, 1)
	private := host.behind(lan)

	proxy := host.jail("proxy", app("shop", "front"))
	web := host.jail("web", app("shop", "front", "back"))
	db := host.jail("db", apijail.Access{Application: "shop", Networks: []string{"back"}, InternalNetworks: []string{"back"}})
	joiner := host.jail("joiner", app("reports", "back"))
	blog := host.jail("blog", app("blog"))
	mail := host.jail("mail", apijail.Access{Application: "mail", AllowFrom: []string{"blog"}})
	plain := host.jail("plain", app(""))
	trusted := host.jail("trusted", app(""))
	nginx := host.jail("nginx", apijail.Access{Ingress: true})
	stray := host.jail("stray", app(""))

	host.publish(proxy, "", 8000)
	host.publish(web, "10.78.1.1", 8001)
	host.publish(web, "198.51.100.1", 8002)
	host.update(func(c *Config) {
		c.Policy.BackendJails = []string{"proxy", "missing"}
		c.Policy.SetJail("trusted", isolation.Jail{Address: trusted.prefix(), Metadata: true})
		c.Policy.RemoveJail("stray")
	})

	// With CAP_NET_ADMIN, a jail can address its neighbour's MAC.
	blog.ip("route add %s dev eth0; neighbour add %[1]s lladdr %s dev eth0", web.address, web.mac())

	paths := []path{
		open(proxy, web), open(web, db), open(db, web), closed(proxy, db), closed(db, proxy),
		closed(blog, db), closed(blog, web), closed(blog, proxy), closed(web, blog),
		open(blog, mail), closed(mail, blog), closed(web, mail),
		open(plain, trusted), closed(plain, web), closed(web, plain), closed(plain, stray), closed(stray, plain),
		open(nginx, proxy), open(nginx, plain), closed(nginx, web), closed(proxy, nginx),
		open(host.box, db), open(web, host.box), open(web, lan), open(web, private),

		// Internal networks.
		closed(db, lan), closed(db, host.box), closed(db, host.box).at("10.78.1.1:80"), closed(db, proxy).at("192.0.2.1:8000"),
		open(joiner, db), closed(joiner, lan), closed(db, lan).at("169.254.169.254:53"),

		// Published ports.
		open(lan, proxy).at("192.0.2.1:8000"), open(blog, proxy).at("192.0.2.1:8000"),
		open(proxy, proxy).at("192.0.2.1:8000"), open(host.box, proxy).at("192.0.2.1:8000"),
		open(mail, web).at("10.78.1.1:8001"), closed(lan, web).at("10.78.1.1:8001"),
		open(private, web).at("198.51.100.1:8002"), closed(lan, web).at("192.0.2.1:8002"),

		// The host is no router.
		closed(lan, proxy), closed(lan, private), closed(private, lan),

		// Metadata.
		closed(web, lan).at("169.254.169.254:80"), open(web, lan).at("169.254.169.254:53"),
		open(trusted, lan).at("169.254.169.254:80"), open(host.box, lan).at("169.254.169.254:80"),

		// Forged sources.
		closed(blog, db).as(web.address.String()), closed(blog, lan).as("203.0.113.9"),
		open(lan, proxy).at("192.0.2.1:8000").as("203.0.113.9"),
		closed(lan, proxy).at("192.0.2.1:8000").as(web.address.String()), closed(lan, host.box).as("10.78.1.99"),
	}

	host.withAndWithoutBridgeNetfilter(func(when string) {
		expect(t, when, paths...)

		if _, err := open(blog, db).dial("tcp4"); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%s: got %v, want a refusal", when, err)
		}
	})

	status := host.status()
	for jail, want := range map[string]string{"blog": "jail db: add blog", "joiner": "192.0.2.254: give it a network"} {
		if got := status.Config.Policy.Explain(jail, status.Refusals); !strings.Contains(got, want) {
			t.Errorf("the explanation for %s is %q, want %q", jail, got, want)
		}
	}
}

// join makes a node part of a cluster with another one. 10.79.0.2 leads to a replica, and 10.79.0.3 to the relay.
func (n *node) join(other *node, replica *box) {
	n.ip("route add %s via %s src %s", other.gateway.Masked(), other.address, n.gateway.Addr())
	n.ip("route add unreachable 10.78.0.0/16; route add local 10.79.0.0/29 dev lo")
	n.serve(driver.RelayPort)

	direct := netip.MustParseAddrPort("10.79.0.2:80")
	relayed := netip.MustParseAddrPort("10.79.0.3:80")

	network := clusterapi.Network{Groups: map[string]clusterapi.Group{}, Services: map[string]clusterapi.Endpoints{
		"direct":  {VIP: direct, Access: app("shop")},
		"relayed": {VIP: relayed, Access: app("shop")},
	}}

	for _, member := range []*node{n, other} {
		for name, jail := range member.status().Config.Policy.Jails {
			if !jail.Access.IsZero() {
				network.Groups[name] = clusterapi.Group{Access: jail.Access, Addresses: []netip.Addr{jail.Address.Addr()}}
			}
		}
	}

	n.update(func(c *Config) {
		c.Cluster = netip.MustParsePrefix("10.78.0.0/16")
		c.Services = netip.MustParsePrefix("10.79.0.0/16")
		c.Subnet = n.gateway.Masked()
		c.Policy.SetCluster(c.Subnet, network)
		c.Policy.BackendServices = []string{"direct"}

		for _, protocol := range []string{"tcp", "udp"} {
			c.Frontends = append(c.Frontends,
				driver.Frontend{Address: netip.MustParseAddrPort("10.79.0.1:53"), Protocol: protocol},
				driver.Frontend{Address: direct, Protocol: protocol, Replicas: []netip.AddrPort{netip.AddrPortFrom(replica.address, 80)}},
				driver.Frontend{Address: relayed, Protocol: protocol},
				driver.Frontend{Address: netip.MustParseAddrPort("10.79.0.4:80"), Protocol: protocol},
			)
		}
	})
}

func TestPaths_acrossNodes(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	a := newNode(lan, 1)
	b := newNode(lan, 2)

	web := a.jail("web", app("shop"))
	blog := a.jail("blog", app("blog"))
	plain := a.jail("plain", app(""))
	nginx := a.jail("nginx", apijail.Access{Ingress: true})
	db := b.jail("db", app("shop"))
	worker := b.jail("worker", app("shop"))
	mail := b.jail("mail", apijail.Access{Application: "mail", AllowFrom: []string{"blog"}})
	remote := b.jail("remote", app(""))

	a.join(b, db)
	b.join(a, db)

	b.withAndWithoutBridgeNetfilter(func(when string) {
		expect(t, when,
			open(web, db), closed(blog, db), closed(plain, db), closed(nginx, db), closed(db, blog),
			open(blog, mail), closed(mail, blog), open(plain, remote), closed(web, remote),
			open(web, db).at("10.79.0.2:80"), open(worker, db).at("10.79.0.2:80"), open(nginx, db).at("10.79.0.2:80"),
			closed(blog, db).at("10.79.0.2:80"), closed(mail, db).at("10.79.0.2:80"), closed(remote, db).at("10.79.0.2:80"),
			closed(blog, a.box).at("10.79.0.3:80"), closed(nginx, a.box).at("10.79.0.3:80"),
			closed(blog, a.box).at("10.79.0.3:7625"), closed(web, a.box).at("10.79.0.4:80"),
			open(blog, a.box).at("10.79.0.1:53"), open(a.box, db), open(web, b.box).at("10.78.2.1:80"),
			closed(lan, db), closed(lan, db).as(worker.address.String()), closed(lan, db).as("10.78.9.1"),
		)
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
		must(t, err)

		defer conn.Close() //nolint:errcheck // only a probe

		for _, want := range []bool{true, false} {
			_ = conn.SetDeadline(time.Now().Add(patience(want)))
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
		host.nft(strings.ReplaceAll(damage, "T", "ip "+tableName))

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
	must(t, os.WriteFile(f.path, []byte("{"), 0o600))

	if _, err := f.Config(); err == nil {
		t.Error("got no error")
	}
}

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[record](t, recordFormat(), "testdata/state-*/firewall.json")
}
