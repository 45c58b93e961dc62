package driver

import (
	"net"
	"net/netip"
	"slices"
)

// Cluster is the network that a host needs as a node of a cluster.
type Cluster struct {
	Jails    netip.Prefix                `json:"jails"`    // the range of the whole cluster
	Services netip.Prefix                `json:"services"` // the range of the virtual IPs
	Subnet   netip.Prefix                `json:"subnet"`   // this node's part of Jails
	Routes   map[netip.Prefix]netip.Addr `json:"routes"`   // to the other nodes
	VIPs     []netip.Addr                `json:"vips"`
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
	// Listen fails unless the host has the address.
	Listen(netip.AddrPort) (*net.TCPListener, error)
	// Dial fails unless the host has a route to the address.
	Dial(netip.AddrPort) (*net.TCPConn, error)
}
