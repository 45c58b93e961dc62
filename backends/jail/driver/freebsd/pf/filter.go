// Package pf generates the pf.conf(5) rules that isolate jails, and checks that the operator's own rules let them take
// effect. It does no I/O. The FreeBSD driver compiles a [Filter] to [Rules] and loads these into Keel's anchor. It uses
// a [Ruleset] to analyze the operator's rules.
//
// The generated block rules for isolation are quick, so no later rule of the operator can override them. The pass rules
// are not quick, except on the tunnel, so the operator can still block that traffic. No rule here passes a packet to a
// program on the host, other than the proxy.
package pf

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

const (
	// Anchor is the name of the pf anchor that Keel owns. It is also the tag of the packets that this anchor redirects.
	Anchor = "keel-ingress"

	// Group is the interface group that contains the bridges of jails and their members. The members are included
	// because a frame that is addressed to a member's MAC arrives on that interface, and not on the bridge.
	Group = "keel"

	// HairpinSource is the client address that a jail sees when its own connection is redirected back to it. It is the
	// dummy address of RFC 7600. Its only purpose is to make the jail send its replies through the host.
	HairpinSource = "192.0.0.8"
)

const (
	dnsPort = 53
	ntpPort = 123

	unlessRedirected = " ! tagged " + Anchor
)

// A Filter is the input from which Keel's pf rules are compiled: the isolation policy and the cluster's network.
type Filter struct {
	Policy  isolation.Policy `json:"policy,omitzero"`
	Cluster Cluster          `json:"cluster,omitzero"`

	// Encrypted holds the ranges that were passed to driver.Driver.RequireTunnel.
	Encrypted []netip.Prefix `json:"encrypted,omitempty"`
}

// Cluster is the part of a [driver.Cluster] that concerns pf. It is the zero value on a single host.
type Cluster struct {
	Jails     netip.Prefix      `json:"jails"`
	Services  netip.Prefix      `json:"services"`
	Subnet    netip.Prefix      `json:"subnet"`
	Frontends []driver.Frontend `json:"frontends,omitempty"`

	// Peers maps the subnet of each other node to that node's address. In an encrypted network, the addresses are zero.
	Peers map[netip.Prefix]netip.Addr `json:"peers,omitempty"`
}

// Rules are the lines of pf.conf that [Filter.Compile] produces.
type Rules struct {
	// Head must come before all translation rules of the anchor, and Tail after them.
	Head string
	Tail string

	bans            []ban
	withoutMetadata table
}

// A ban forbids connections from a set of clients to a set of servers.
type ban struct {
	clients table
	servers table
}

// Forbids reports whether the rules block a connection from a client to a server. The server's address must be the
// destination before any address translation.
func (r Rules) Forbids(protocol string, client netip.Addr, server netip.AddrPort) bool {
	isHarmless := server.Port() == dnsPort || (protocol == "udp" && server.Port() == ntpPort)
	if r.withoutMetadata.contains(client) && metadata().contains(server.Addr()) && !isHarmless {
		return true
	}

	return slices.ContainsFunc(r.bans, func(b ban) bool { return b.clients.contains(client) && b.servers.contains(server.Addr()) })
}

func metadata() table { return table{}.set(true, apijail.MetadataRanges()...) }

// A compiler builds the Rules for a Filter.
type compiler struct {
	Filter

	policy isolation.Rules
	result Rules
	tables map[string]string // the definition of each table, by the reference that rules use
}

// Compile returns the pf rules for the filter. They are empty for a host that has no jails and is not in a cluster.
func (f Filter) Compile() Rules {
	if len(f.Policy.Jails) == 0 && !f.Cluster.Jails.IsValid() {
		return Rules{}
	}

	c := compiler{Filter: f, policy: f.Policy.Rules(), tables: map[string]string{}}
	c.blockStrangers()
	c.blockDepartures()
	c.blockMetadata()

	if f.Cluster.Jails.IsValid() {
		c.blockArrivals()
		c.passCluster()
	}

	c.add("pass in on %s inet to ! (self)", Group)
	c.add("block drop in on %s inet to 224.0.0.0/3", Group) // multicast and broadcast packets also reach the host
	c.add("pass out on %s inet", Group)

	c.result.Head = strings.Join(slices.Sorted(maps.Values(c.tables)), "") + c.result.Head

	return c.result
}

// add appends a filter rule.
func (c *compiler) add(format string, args ...any) {
	c.result.Tail += fmt.Sprintf(format, args...) + "\n"
}

func (c *compiler) ref(t table) string {
	reference, definition := t.define()
	c.tables[reference] = definition

	return reference
}

func (c *compiler) jails() []netip.Addr {
	return slices.SortedFunc(maps.Keys(c.policy.Jails), netip.Addr.Compare)
}

func (c *compiler) subnets() (subnets []netip.Prefix) {
	for _, jail := range c.Policy.Jails {
		subnets = append(subnets, jail.Address)
	}

	if c.Cluster.Subnet.IsValid() {
		subnets = append(subnets, c.Cluster.Subnet)
	}

	return subnets
}

func gatewaysOf(subnets []netip.Prefix) (gateways []netip.Addr) {
	for _, subnet := range subnets {
		gateways = append(gateways, apijail.Gateway(subnet).Addr())
	}

	return gateways
}

// local returns the addresses that jails on this host can have: their subnets without the gateways.
func (c *compiler) local() table {
	return table{}.set(true, c.subnets()...).setHosts(false, gatewaysOf(c.subnets())...)
}

// remote returns the subnets of all other nodes.
func (c *compiler) remote() table {
	return table{}.set(true, c.Cluster.Jails).set(false, c.Cluster.Subnet)
}

// otherNodes returns the gateway addresses of the other nodes. Each node uses its gateway as its own address within the
// jails' range.
func (c *compiler) otherNodes() []netip.Addr {
	return gatewaysOf(slices.Collect(maps.Keys(c.Cluster.Peers)))
}

// blockStrangers adds pf rules that drop packets with spoofed source addresses, and that let
// machines outside the cluster reach jails only through published ports. Outside traffic is
// filtered on the jails' bridge, because the operator may have excluded the external interface from
// pf with "set skip".
func (c *compiler) blockStrangers() {
	insiders := table{}.set(true, c.subnets()...).set(true, c.Cluster.Jails)
	insiders.setHosts(true, netip.MustParseAddr(HairpinSource))

	// Without a tunnel, a FreeBSD node sends from its own address instead of its gateway address.
	insiders.setHosts(true, slices.Collect(maps.Values(c.Cluster.Peers))...)

	c.add("block drop in quick on %s from ! %s", Group, c.ref(table{}.setHosts(true, c.jails()...)))
	c.add("block drop in quick on ! %s from %s", Group, c.ref(c.local()))
	c.add("block drop in quick on ! lo0 from (self) to %s", c.ref(c.local()))

	// A constant table cannot contain the host's own addresses, which may change. So the host's packets are tagged as
	// redirected to get past the block rule, and are given another tag after it.
	c.add("match out on %s from (self) tag %s", Group, Anchor)
	c.add("block drop out quick on %s from ! %s"+unlessRedirected, Group, c.ref(insiders))
	c.add("match out on %s from (self) tag keel-host", Group)
}

// A class is a set of jails on this host that have the same permissions, and can therefore share rules.
type class struct {
	isolation.Permissions

	members table
}

func (c *compiler) classes() (classes []class) {
	members := map[string]table{}

	for _, address := range c.jails() {
		permissions := c.policy.Jails[address]

		key := fmt.Sprint(permissions)
		if members[key] == nil {
			members[key] = table{}
			classes = append(classes, class{permissions, members[key]})
		}

		members[key].setHosts(true, address)
	}

	return classes
}

// blockDepartures blocks the connections that the jails on this host must not open. It also adds a "no rdr" rule,
// because pf translates addresses before it filters, and must not redirect a forbidden destination.
func (c *compiler) blockDepartures() {
	// In a cluster, this node may not have heard of a new address yet. Drop the packet without a reset, so that the
	// client retransmits it.
	action := "return"
	if c.Cluster.Jails.IsValid() {
		action = "drop"
	}

	for _, clients := range c.classes() {
		closed := c.closedTo(clients.Permissions)
		match := fmt.Sprintf("from %s to %s", c.ref(clients.members), c.ref(closed))

		c.result.bans = append(c.result.bans, ban{clients.members, closed})
		c.result.Head += "no rdr " + match + "\n"
		c.add("block %s in quick %s"+unlessRedirected, action, match)
	}
}

// closedTo returns the addresses to which a jail with the given permissions must not connect.
func (c *compiler) closedTo(client isolation.Permissions) table {
	closed := c.local().set(true, c.Cluster.Services)

	switch {
	case client.Internal:
		closed = table{netip.PrefixFrom(netip.IPv4Unspecified(), 0): true}
	case !slices.Contains(client.ClientIn, isolation.Unaffiliated):
		closed.set(true, c.Cluster.Jails).setHosts(false, c.otherNodes()...)
	}

	closed.setHosts(true, c.policy.Known...)

	for _, zone := range client.ClientIn {
		closed.setHosts(false, c.policy.Servers[zone]...)
	}

	if c.Cluster.Services.IsValid() {
		return closed.setHosts(false, clusterapi.DNSAddress(c.Cluster.Services))
	}

	return c.withoutCluster(closed)
}

// withoutCluster extends closed, a table of forbidden destinations, to cover the cluster addresses
// that must be reached through WireGuard. It is used until the tunnel is set up, so that traffic
// for other nodes cannot leave in plain text.
func (c *compiler) withoutCluster(closed table) table {
	isEncrypted := table{}.set(true, c.Encrypted...).set(false, c.subnets()...).contains

	maps.DeleteFunc(closed, func(entry netip.Prefix, member bool) bool { return !member && isEncrypted(entry.Addr()) })

	return closed.set(true, c.Encrypted...)
}

func (c *compiler) blockMetadata() {
	c.result.withoutMetadata = table{}
	for address, jail := range c.policy.Jails {
		c.result.withoutMetadata.setHosts(!jail.Metadata, address)
	}

	match := fmt.Sprintf("from %s to %s", c.ref(c.result.withoutMetadata), c.ref(metadata()))

	c.add("block return in quick proto tcp %s port != %d", match, dnsPort)
	c.add("block return in quick proto udp %s port { %d <> %d, %[2]d >< %[3]d }", match, dnsPort, ntpPort)
}

// blockArrivals blocks the connections from other nodes that the jails on this host must not accept.
func (c *compiler) blockArrivals() {
	unused := c.local().setHosts(false, c.jails()...)

	// The host's own connections to its published ports arrive on lo0, where they would fail the reverse path check.
	c.add("block drop in quick on ! lo0 from urpf-failed to %s"+unlessRedirected, c.ref(c.local()))
	c.add("block drop quick from %s to %s", c.ref(c.remote()), c.ref(unused))

	// Only this host and its own jails may use the virtual IPs.
	c.add("block drop in quick on ! %s from ! (self) to %s", Group, c.Cluster.Services)
	c.add("block drop out quick on ! lo0 to %s", c.Cluster.Services)

	for _, servers := range c.classes() {
		refused := c.refusedBy(servers.Permissions)

		c.result.bans = append(c.result.bans, ban{refused, servers.members})
		c.add("block drop quick from %s to %s"+unlessRedirected, c.ref(refused), c.ref(servers.members))
	}
}

// refusedBy returns the addresses on other nodes that must not connect to a jail with the given permissions.
func (c *compiler) refusedBy(server isolation.Permissions) table {
	refused := c.remote()

	if slices.Contains(server.ServerIn, isolation.Unaffiliated) {
		remote := refused
		refused = table{}

		for _, address := range c.policy.Known {
			refused.setHosts(remote.contains(address), address)
		}
	}

	for _, zone := range server.ServerIn {
		refused.setHosts(false, c.policy.RemoteClients[zone]...)
	}

	return refused.setHosts(false, c.otherNodes()...)
}

func (c *compiler) passCluster() {
	remote := c.ref(c.remote())

	// Pass only the ports of the frontends. The virtual IPs are addresses of the host, so any other port would lead to
	// one of the host's own programs.
	for _, frontend := range c.Cluster.Frontends {
		c.add("pass in on %s proto %s to %s port %d", Group, frontend.Protocol, frontend.Address.Addr(), frontend.Address.Port())
	}

	c.add("pass in proto icmp from %s to %s", remote, c.Cluster.Subnet) // nodes test their paths with ICMP

	if len(c.Encrypted) == 0 {
		peers := c.remote().setHosts(true, slices.Collect(maps.Values(c.Cluster.Peers))...)

		c.add("pass in from %s to %s"+unlessRedirected, c.ref(peers), c.ref(c.local()))
		c.add("pass out to %s", remote)

		return
	}

	const tunnel = driver.TunnelInterface

	c.add("block drop out quick on ! %s to %s", tunnel, remote)
	c.add("block drop in quick on ! %s from %s", tunnel, remote)
	c.add("block drop in quick on %s to ! %s", tunnel, c.Cluster.Subnet)

	// Bind the states to the tunnel. A floating state would also pass the connection's packets on other interfaces.
	c.add("pass out quick on %s keep state (if-bound)", tunnel)
	c.add("pass in quick on %s to %s keep state (if-bound)", tunnel, c.ref(c.local()))
}
