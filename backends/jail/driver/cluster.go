package driver

import (
	"net"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// Cluster describes the routes, virtual IPs and tunnels that a host must have as a node of a cluster.
type Cluster struct {
	Jails    netip.Prefix                `json:"jails"`    // the address range of all jails in the cluster
	Services netip.Prefix                `json:"services"` // the address range of the virtual IPs
	Subnet   netip.Prefix                `json:"subnet"`   // this node's part of Jails
	Routes   map[netip.Prefix]netip.Addr `json:"routes"`   // the next hop for the subnet of each other node
	VIPs     []netip.Addr                `json:"vips"`

	// Frontends is sorted by address. The memory driver ignores it.
	Frontends []Frontend `json:"-"`

	// Mesh replaces Routes if the cluster's network is encrypted. Otherwise it is nil.
	Mesh *Mesh `json:"-"`
}

// A Mesh describes the WireGuard tunnels from this node to all other nodes.
type Mesh struct {
	Address    netip.Addr // where the other nodes reach this node
	PrivateKey []byte
	Peers      map[netip.Prefix]clusterapi.NodeRoute
}

// TunnelInterface is the name of the WireGuard interface of the Mesh. The name must not begin with "keel", because that
// prefix identifies the bridges of jails.
const TunnelInterface = "wg-keel"

// TunnelOverhead is the size in bytes of the IPv6, UDP and WireGuard headers that the tunnel adds to a packet. It
// always assumes IPv6, because a peer can roam from IPv4 to IPv6.
const TunnelOverhead = 80

// RelayPort is the port on which Keel's Service proxy listens on a Linux host. The kernel redirects
// connections for a Service's virtual IP to this port. The proxy therefore does not occupy the
// Service's real port, such as 80, which remains free for the host's own programs.
const RelayPort = 7625

// A Frontend is one port of a service's virtual IP, such as 10.79.0.2:80, with the replicas that get its connections.
type Frontend struct {
	Address  netip.AddrPort `json:"address"`
	Protocol string         `json:"protocol"` // "tcp" or "udp"

	// Replicas lists the replicas to which the kernel sends new flows from jails, round-robin and without the proxy.
	// The proxy handles the TCP connections if this list is empty, and those that the host itself opens.
	Replicas []netip.AddrPort `json:"replicas,omitempty"`

	// Draining lists the replicas that keep their existing flows but get no new ones. The driver clears the flows to
	// any replica that is in neither list.
	Draining []netip.AddrPort `json:"draining,omitempty"`
}

// A Flow identifies all connections of one protocol from a virtual IP to one replica.
type Flow struct {
	VIP     netip.Addr
	Replica netip.Addr
	UDP     bool
}

// EndedFlows compares two load-balancing configurations, and returns the flows (from a virtual IP
// to one replica) that are in before but not in after. A driver must clear their tracked
// connections from its firewall, so that removed replicas get no more traffic.
func EndedFlows(before, after []Frontend) (ended []Flow) {
	handled := map[Flow]bool{}
	for _, flow := range flowsOf(after) {
		handled[flow] = true
	}

	for _, flow := range flowsOf(before) {
		if !handled[flow] {
			handled[flow] = true
			ended = append(ended, flow)
		}
	}

	return ended
}

func flowsOf(frontends []Frontend) (flows []Flow) {
	for _, frontend := range frontends {
		for _, replica := range slices.Concat(frontend.Replicas, frontend.Draining) {
			flows = append(flows, Flow{
				VIP:     frontend.Address.Addr(),
				Replica: replica.Addr(),
				UDP:     frontend.Protocol == "udp",
			})
		}
	}

	return flows
}

// DirectAddress returns the address at which an Ingress reaches a service's replicas through the kernel's NAT, without
// the proxy process. It is the service's virtual IP with port 7626, or 7627 if the service itself uses 7626.
func DirectAddress(service netip.AddrPort) netip.AddrPort {
	port := uint16(RelayPort + 1)
	if port == service.Port() {
		port++
	}

	return netip.AddrPortFrom(service.Addr(), port)
}

// AliasChanges returns the virtual IPs to add to and remove from a bridge that currently has the given addresses.
func (c Cluster) AliasChanges(bridge []netip.Prefix) (add, remove []netip.Prefix) {
	for _, vip := range c.VIPs {
		if alias := netip.PrefixFrom(vip, 32); !slices.Contains(bridge, alias) {
			add = append(add, alias)
		}
	}

	for _, alias := range bridge {
		if alias.IsSingleIP() && c.Services.Contains(alias.Addr()) && !slices.Contains(c.VIPs, alias.Addr()) {
			remove = append(remove, alias)
		}
	}

	return add, remove
}

// Sockets connects the service proxy to the simulated network of the memory driver.
type Sockets interface {
	// Listen opens a TCP listener. It fails unless the host has the address.
	Listen(netip.AddrPort) (*net.TCPListener, error)
	// Dial opens a TCP connection. It fails unless the host has a route to the address.
	Dial(netip.AddrPort) (*net.TCPConn, error)
}
