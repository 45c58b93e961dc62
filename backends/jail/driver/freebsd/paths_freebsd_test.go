//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"net/netip"
	"syscall"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/test/support/netpaths"
)

// denyByDefault passes port 80 "to any", as operators do who think only of the host.
const denyByDefault = "block all\npass on lo0\npass out\npass in proto { tcp udp } to any port { 80 7621 }\n"

// expectTable tries the paths of the scenario below several kinds of pf.conf, and leaves denyByDefault.
func (l *lab) expectTable(when string) {
	for _, rules := range []string{"", "pass quick all", denyByDefault} {
		for node := range l.nodes {
			l.configure(node, rules)
		}

		l.expect(fmt.Sprintf("%s with %.14q", when, rules), l.Paths...)
	}
}

func TestHost_pathsOnOneHost(t *testing.T) {
	l := newLab(t, netpaths.OneHost())
	d := l.nodes[0]
	l.Paths = append(l.Paths, netpaths.Path{From: netpaths.LAN, To: "web", Source: netpaths.Node(0)})
	l.expectTable("one host")

	l.expect("a port of the host that the operator has not opened", netpaths.Path{From: "web", To: netpaths.Node(0), Via: "10.78.1.1:53"})

	l.configure(0, denyByDefault+"block in from 10.78.1.2")
	l.expect("the operator blocks more", netpaths.Path{From: "proxy", To: "web"})

	// The host's end of its link, and its victim.
	for _, mac := range []string{"02:01:04:00:00:00", "02:02:01:00:00:00"} {
		l.sh(labNode(0)+".blog", "arp -S 10.78.1.1 "+mac)
		l.expect("frames for "+mac, netpaths.Path{From: "blog", To: "web"}, netpaths.Path{From: "blog", To: netpaths.LAN, Source: "203.0.113.9"})
	}

	flow := l.open(netpaths.Path{From: "plain", To: "trusted", Open: true}, syscall.SOCK_DGRAM)
	l.expectFlows("with a permission", flow)

	leave := func(p *isolation.Policy) {
		p.SetJail("plain", isolation.Jail{Address: netip.PrefixFrom(l.Address("plain"), 24), Access: apijail.Access{Application: "other"}})
	}

	l.must(d.Isolate(t.Context(), leave))
	flow.Open = false
	l.expectFlows("without it", flow)

	for damage, isRepairable := range map[string]bool{
		"pfctl -a keel-ingress -F rules":                                      true,
		"pfctl -a keel-ingress -F Tables":                                     true,
		"echo pass | pfctl -f -":                                              false,
		"(echo set skip on keel0; pfctl -s nat; pfctl -s rules) | pfctl -f -": false,
	} {
		l.sh(labNode(0), damage)

		listed, err := d.Network.List(t.Context())
		l.must(err)

		if err := d.Isolate(t.Context(), leave); len(listed.Policy.Jails) > 0 || (err == nil) != isRepairable {
			t.Errorf("%s: %d jails count as isolated; the repair: %v", damage, len(listed.Policy.Jails), err)
		}

		l.configure(0, "")
		l.expect("after "+damage, flow.Path, netpaths.Path{From: "web", To: "db", Open: true})
	}
}

// join does what a member does, twice.
func (l *lab) join(node int, c driver.Cluster) {
	var encrypted []netip.Prefix
	if c.Mesh != nil {
		encrypted = []netip.Prefix{c.Jails, c.Services}
	}

	d := l.nodes[node]
	l.must(d.RequireTunnel(l.Context(), encrypted), d.Isolate(l.Context(), func(p *isolation.Policy) { p.SetCluster(c.Subnet, l.Network()) }))

	for range 2 {
		listed, err := d.Network.List(l.Context())
		l.must(err, d.ConfigureCluster(l.Context(), c, listed.Bridges["keel0"]))
	}
}

func meshOf(node int) driver.Cluster {
	keys := []wgtypes.Key{{1, 1}, {2, 2}}
	public := keys[1-node].PublicKey()

	c := netpaths.Cluster(node)
	c.Mesh = &driver.Mesh{PrivateKey: keys[node][:], Peers: map[netip.Prefix]clusterapi.NodeRoute{}}

	for subnet, address := range c.Routes {
		c.Mesh.Peers[subnet] = clusterapi.NodeRoute{Address: address, Key: clusterapi.NewTunnelKey(public[:])}
	}

	c.Routes = nil

	return c
}

func TestHost_pathsAcrossNodes(t *testing.T) {
	shell(t, "kldload -n if_wg") // the nodes are jails, which cannot

	l := newLab(t, netpaths.TwoNodes())
	l.sh("lab", "route add 10.79.0.0/16 192.0.2.1")

	l.Paths = append(l.Paths,
		netpaths.Path{From: "web", To: netpaths.Node(0), Via: "10.79.0.3:80", Open: true},
		netpaths.Path{From: netpaths.Node(0), To: netpaths.Node(0), Via: "10.79.0.3:80", Open: true},
		netpaths.Path{From: netpaths.LAN, To: netpaths.Node(0), Via: "10.79.0.3:80"},
		netpaths.Path{From: "db", To: "db", Via: "10.79.0.2:80", Open: true},
	)

	for _, network := range []func(int) driver.Cluster{netpaths.Cluster, meshOf} {
		l.join(0, network(0))
		l.join(1, network(1))
		l.expectTable(fmt.Sprint("mesh: ", network(0).Mesh != nil))
	}

	l.expect("beside the mesh",
		netpaths.Path{From: netpaths.LAN, To: "db", Source: l.Address("web").String()},
		netpaths.Path{From: netpaths.LAN, To: "db", Source: netpaths.Node(0)},
		netpaths.Path{From: "web", To: netpaths.Node(0), Via: "10.79.0.3:53"})

	toDB := netpaths.Path{From: "web", To: "db", Open: true}
	flow := l.open(toDB, syscall.SOCK_DGRAM)
	l.expectFlows("in the tunnel", flow)

	// The LAN would get what leaves in the clear.
	l.sh("lab", "ifconfig bridge0 10.78.2.2/32 alias")
	flow.Path = netpaths.Path{From: "web", To: netpaths.LAN, Via: "10.78.2.2:80"}

	for _, damage := range []string{"ifconfig wg-keel destroy", "route add 10.78.2.2 192.0.2.254"} {
		l.sh(labNode(0), damage)
		l.expectFlows(damage, flow, l.open(flow.Path, syscall.SOCK_DGRAM))
	}

	l.sh(labNode(0), "route delete 10.78.2.2")
	l.join(0, meshOf(0))
	l.expect("after a repair", toDB)

	alone := meshOf(1)
	alone.Mesh.Peers = nil
	l.join(1, alone)
	l.expect("after a revocation", netpaths.Path{From: "web", To: "db"})

	if peers := l.sh(labNode(1), "wg show wg-keel peers"); peers != "" {
		t.Errorf("the peer %s has stayed", peers)
	}

	l.join(0, netpaths.Cluster(0))
	l.join(1, netpaths.Cluster(1))
	l.expect("with plain routes again", toDB)

	if host, err := l.nodes[0].DescribeHost(t.Context()); fmt.Sprint(host.Networks, host.NoTunnel, err) != "[192.0.2.0/24 198.51.100.0/24]<nil>" {
		t.Errorf("got %+v, %v", host, err)
	}
}
