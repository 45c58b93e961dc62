package driver

import (
	"context"
	"net/netip"

	apijail "github.com/tlspu/keel/api/jail"
)

const (
	// ResolverIP is where a jail finds its Resolver. Configurations that were written for Docker name it.
	ResolverIP = "127.0.0.11"

	// ResolverPort is where the kernel sends its queries, so that port 53 stays free for the jail. It is above the
	// ephemeral ports.
	ResolverPort = 61053
)

// A Resolver is the DNS server of one jail.
type Resolver struct {
	// Jail is its name in the isolation policy.
	Jail string `json:"jail,omitempty"`
	// Hosts, if set, is a file of the host in the format of /etc/hosts. It has the names to answer for.
	Hosts string `json:"hosts,omitempty"`
	// Servers are asked for other names, from the jail's address. Without any, the host asks its own.
	Servers []string `json:"servers,omitempty"`
	// Domain, if set, is appended to a name without dots before Servers are asked.
	Domain string `json:"domain,omitempty"`
}

// A JailResolver is a Resolver in the network namespace of its jail.
type JailResolver struct {
	Resolver

	Namespace string `json:"namespace"` // a path
	Inode     uint64 `json:"inode"`     // distinguishes it from an earlier namespace at that path

	// Internal keeps the host from asking its own servers.
	Internal bool `json:"internal,omitempty"`
}

// A PortRelay forwards a published port to a jail in user space, like docker-proxy. It is for the addresses that NAT
// does not cover: loopback and IPv6.
type PortRelay struct {
	Protocol string         `json:"protocol"` // "tcp" or "udp"
	Listen   netip.AddrPort `json:"listen"`
	Target   netip.AddrPort `json:"target"`
}

// Key names the socket of the relay.
func (r PortRelay) Key() string { return r.Listen.String() + "/" + r.Protocol }

// Network returns the network of the relay's socket as package net names it, such as "tcp6". One for IPv6 leaves IPv4
// alone.
func (r PortRelay) Network() string {
	if r.Listen.Addr().Is4() {
		return r.Protocol + "4"
	}

	return r.Protocol + "6"
}

// RelaysOf returns the relays for a port of a jail on Linux: for loopback, and for IPv6.
func RelaysOf(port apijail.Port, jail netip.Addr) (relays []PortRelay) {
	localhost := netip.MustParseAddr("127.0.0.1")

	var addresses []netip.Addr
	switch address := port.Address(); {
	case port.HostIP == "":
		addresses = []netip.Addr{localhost, netip.IPv6Unspecified()}
	case address == netip.IPv4Unspecified():
		addresses = []netip.Addr{localhost}
	case address.Is6() || address.IsLoopback():
		addresses = []netip.Addr{address}
	}

	for _, address := range addresses {
		relays = append(relays, PortRelay{
			Protocol: port.Network(),
			Listen:   netip.AddrPortFrom(address, uint16(port.HostPort)),
			Target:   netip.AddrPortFrom(jail, uint16(port.ContainerPort)),
		})
	}

	return relays
}

// Local lists the DNS resolvers and port relays that the proxy process runs for the jails of this host, with or without
// a cluster.
type Local struct {
	Resolvers []JailResolver `json:"resolvers,omitempty"`
	Ports     []PortRelay    `json:"ports,omitempty"`

	// Firewall, if set, is the directory of the Linux driver's firewall, which the process keeps loaded.
	Firewall string `json:"firewall,omitempty"`
}

// IsEmpty reports whether no process is needed.
func (l Local) IsEmpty() bool { return len(l.Resolvers)+len(l.Ports) == 0 && l.Firewall == "" }

// ServeLocal makes the proxy process serve exactly the given resolvers and port relays. It returns the cause for each
// that failed, keyed by the resolver's Namespace or the relay's Key.
type ServeLocal func(context.Context, Local) (problems map[string]string, err error)
