// Package netpaths is the table of who reaches whom, which the firewalls of all drivers must follow.
//
// Node i, counted from 0, has 192.0.2.i+1, and its jails are in 10.78.i+1.0/24. Every machine and jail serves TCP and
// UDP on ports 53 and 80.
package netpaths

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

const (
	// LAN is the default gateway of all nodes. It has routes to their jails, and is also the metadata service
	// at 169.254.169.254 and 100.100.100.200.
	LAN = "192.0.2.254"
	// Private is a machine on a second network of the first node, which has 198.51.100.1 there.
	Private = "198.51.100.2"
)

// Node returns the name of a node, which is its address.
func Node(i int) string { return fmt.Sprint("192.0.2.", i+1) }

// A Scenario is some hosts and what is expected of them.
type Scenario struct {
	Nodes [][]Jail // read them with Jails
	Paths []Path
}

// A Jail is one of a Scenario.
type Jail struct {
	isolation.Jail

	Name  string
	Ports map[int]string // the hostIP of each port that leads to its port 80
}

// A Path is open or closed, for connections and for single datagrams.
type Path struct {
	From   string
	To     string
	Open   bool
	Via    string // the default is port 80 of To
	Source string // a forged address
}

// Jails returns those of a node, with consecutive addresses.
func (s Scenario) Jails(node int) []Jail {
	jails := slices.Clone(s.Nodes[node])
	for i := range jails {
		jails[i].Address = netip.MustParsePrefix(fmt.Sprintf("10.78.%d.%d/24", node+1, i+2))
	}

	return jails
}

// Address returns that of a jail or a machine.
func (s Scenario) Address(name string) netip.Addr {
	for node := range s.Nodes {
		for _, jail := range s.Jails(node) {
			if jail.Name == name {
				return jail.Address.Addr()
			}
		}
	}

	return netip.MustParseAddr(name)
}

// Target returns where the client of a path sends to.
func (s Scenario) Target(p Path) netip.AddrPort {
	return netip.MustParseAddrPort(cmp.Or(p.Via, s.Address(p.To).String()+":80"))
}

// Policy returns that of a node before it has heard of a cluster. It lacks the jail stray.
func (s Scenario) Policy(node int) isolation.Policy {
	policy := isolation.Policy{BackendJails: []string{"proxy", "missing"}, BackendServices: []string{"direct"}}
	for _, jail := range s.Jails(node) {
		policy.SetJail(jail.Name, jail.Jail)
	}

	policy.RemoveJail("stray")

	return policy
}

// The virtual IPs of TwoNodes.
const (
	resolver = "10.79.0.1:53"
	direct   = "10.79.0.2:80" // the kernel sends it to db
	relayed  = "10.79.0.3:80"
	unknown  = "10.79.0.4:80" // to the policy
)

// Network returns what a control plane would publish.
func (s Scenario) Network() clusterapi.Network {
	network := clusterapi.Network{Groups: map[string]clusterapi.Group{}, Services: map[string]clusterapi.Endpoints{
		"direct":  {VIP: netip.MustParseAddrPort(direct), Access: app("shop")},
		"relayed": {VIP: netip.MustParseAddrPort(relayed), Access: app("shop")},
	}}

	for node := range s.Nodes {
		for _, jail := range s.Jails(node) {
			if !jail.Access.IsZero() {
				network.Groups[jail.Name] = clusterapi.Group{Access: jail.Access, Addresses: []netip.Addr{jail.Address.Addr()}}
			}
		}
	}

	return network
}

// Frontends returns those of TwoNodes.
func Frontends() (frontends []driver.Frontend) {
	replicas := map[string][]netip.AddrPort{direct: {TwoNodes().Target(Path{To: "db"})}}

	for _, vip := range []string{resolver, direct, relayed, unknown} {
		for _, protocol := range []string{"tcp", "udp"} {
			frontend := driver.Frontend{Address: netip.MustParseAddrPort(vip), Protocol: protocol, Replicas: replicas[vip]}
			frontends = append(frontends, frontend)
		}
	}

	return frontends
}

// Cluster returns the network of one of TwoNodes, with plain routes.
func Cluster(node int) driver.Cluster {
	subnet := func(i int) netip.Prefix { return TwoNodes().Jails(i)[0].Address.Masked() }

	c := driver.Cluster{
		Jails:     netip.MustParsePrefix("10.78.0.0/16"),
		Services:  netip.MustParsePrefix("10.79.0.0/16"),
		Subnet:    subnet(node),
		Routes:    map[netip.Prefix]netip.Addr{subnet(1 - node): netip.MustParseAddr(Node(1 - node))},
		Frontends: Frontends(),
	}

	for _, frontend := range c.Frontends {
		c.VIPs = slices.Compact(append(c.VIPs, frontend.Address.Addr()))
	}

	return c
}
