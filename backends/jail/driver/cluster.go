package driver

import (
	"net"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// Cluster describes the routes, virtual IPs and tunnels that a host must have as a node of a cluster.
type Cluster struct {
	Jails    netip.Prefix                `json:"jails"`    // the range of the whole cluster
	Services netip.Prefix                `json:"services"` // the range of the virtual IPs
	Subnet   netip.Prefix                `json:"subnet"`   // this node's part of Jails
	Routes   map[netip.Prefix]netip.Addr `json:"routes"`   // to the other nodes
	VIPs     []netip.Addr                `json:"vips"`

	// Frontends are ordered by address. A simulation ignores them.
	Frontends []Frontend `json:"-"`

	// Mesh takes the place of Routes in an encrypted network.
	Mesh *Mesh `json:"-"`
}

// A Mesh is the WireGuard tunnels from this node to all others.
type Mesh struct {
	Address    netip.Addr // at which the others reach this node
	PrivateKey []byte
	Peers      map[netip.Prefix]clusterapi.NodeRoute
}

// TunnelInterface carries the Mesh. It does not begin with "keel", because such a name is that of a bridge of jails.
const TunnelInterface = "wg-keel"

// TunnelOverhead is the size in bytes of the IPv6, UDP and WireGuard headers. A peer can roam from IPv4 to IPv6.
const TunnelOverhead = 80

// RelayPort is where the proxy listens on every virtual IP of a Linux host. The kernel sends it the
// connections to the Frontends, so that their ports stay free for the programs of the host.
const RelayPort = 7625

// A Frontend is one port of a service's virtual IP, such as 10.79.0.2:80, with the replicas that get its connections.
type Frontend struct {
	Address  netip.AddrPort `json:"address"`
	Protocol string         `json:"protocol"` // "tcp" or "udp"

	// Replicas get the new flows of jails in turn, straight from the kernel. If there are none, and for
	// the host itself, the proxy gets those of TCP.
	Replicas []netip.AddrPort `json:"replicas,omitempty"`

	// Draining replicas only keep their flows. Those to a replica in neither list are cleared.
	Draining []netip.AddrPort `json:"draining,omitempty"`
}

// A Flow stands for all connections from a Frontend to one replica.
type Flow struct {
	VIP     netip.Addr
	Replica netip.Addr
	UDP     bool
}

// EndedFlows returns the flows that a change of the frontends must clear.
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

// DirectAddress returns the Frontend through which an Ingress reaches a service without the proxy.
func DirectAddress(service netip.AddrPort) netip.AddrPort {
	port := uint16(RelayPort + 1)
	if port == service.Port() {
		port++
	}

	return netip.AddrPortFrom(service.Addr(), port)
}

// AliasChanges compares the virtual IPs with the addresses of the bridge.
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

// Sockets connect the service proxy to a simulated network.
type Sockets interface {
	// Listen opens a TCP listener. It fails unless the host has the address.
	Listen(netip.AddrPort) (*net.TCPListener, error)
	// Dial opens a TCP connection. It fails unless the host has a route to the address.
	Dial(netip.AddrPort) (*net.TCPConn, error)
}
