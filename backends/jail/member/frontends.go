package member

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

const dnsPort = 53

func (o Options) runs(system string) bool {
	return strings.HasPrefix(o.Platform, system+"/")
}

// relayPort returns 0 where the proxy listens on the ports of the services. FreeBSD lets it share
// them with programs that listen on all addresses.
func (o Options) relayPort() uint16 {
	if o.runs("linux") {
		return driver.RelayPort
	}

	return 0
}

// gateway is only set on FreeBSD, whose routes cannot choose the source address that Linux nodes require.
func (o Options) gateway() netip.Prefix {
	if o.runs("freebsd") {
		return apijail.Gateway(o.Subnet)
	}

	return netip.Prefix{}
}

// frontends returns the ports of all virtual IPs, with the replicas of those that bypass the proxy.
func (m *Member) frontends(network clusterapi.Network) []driver.Frontend {
	if m.runs("memory") {
		return nil // the address of a simulated replica may belong to a real machine
	}

	backends := m.Ingress.DirectBackends()

	var direct []clusterapi.Endpoints
	for name, service := range network.Services {
		if service.Kernel || backends[name] {
			direct = append(direct, service)
		}
	}

	routes := m.kernelPath.Route(direct)
	resolver := netip.AddrPortFrom(clusterapi.DNSAddress(network.ServiceCIDR), dnsPort)
	all := []driver.Frontend{{Address: resolver, Protocol: "tcp"}, {Address: resolver, Protocol: "udp"}}

	for name, service := range network.Services {
		routed := routes[service.VIP.Addr()]
		own := driver.Frontend{Address: service.VIP, Protocol: "tcp"}

		if service.Kernel {
			own.Replicas = routed.Replicas
			own.Draining = routed.Draining
		} else {
			own.Draining = slices.Concat(routed.Replicas, routed.Draining) // it may have had the kernel path
		}

		all = append(all, own)

		if backends[name] {
			routed.Address = driver.DirectAddress(service.VIP)
			routed.Protocol = "tcp"
			all = append(all, routed)
		}
	}

	slices.SortFunc(all, func(a, b driver.Frontend) int {
		return cmp.Or(a.Address.Compare(b.Address), cmp.Compare(a.Protocol, b.Protocol))
	})

	return all
}
