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

// relayPort returns the single port on which the proxy accepts the connections to all services. It returns 0 on systems
// where the proxy listens on each service's own ports instead. FreeBSD allows that even if another program listens on
// the same port on all addresses.
func (o Options) relayPort() uint16 {
	if o.runs("linux") {
		return driver.RelayPort
	}

	return 0
}

// gateway returns the node's gateway address on FreeBSD, and the zero value elsewhere. The proxy and the probes set it
// explicitly as their source address. Linux nodes require that source address, and on FreeBSD a route cannot select it.
func (o Options) gateway() netip.Prefix {
	if o.runs("freebsd") {
		return apijail.Gateway(o.Subnet)
	}

	return netip.Prefix{}
}

// frontends returns a Frontend for each port of each virtual IP, including the DNS address. A Frontend only lists
// replicas if its traffic bypasses the proxy.
func (m *Member) frontends(network clusterapi.Network) []driver.Frontend {
	if m.runs("memory") {
		return nil // the address of a simulated replica may belong to a real machine
	}

	backends := m.Ingress.DirectBackends()

	var direct []clusterapi.Endpoints
	for name, service := range network.Services {
		hasUDP := slices.ContainsFunc(service.OtherPorts, func(port clusterapi.Port) bool { return port.UDP })
		bypassesProxy := service.Kernel || hasUDP || backends[name]

		if bypassesProxy && !service.Headless() {
			direct = append(direct, service)
		}
	}

	routes := m.kernelPath.Route(direct)
	resolver := netip.AddrPortFrom(clusterapi.DNSAddress(network.ServiceCIDR), dnsPort)
	all := []driver.Frontend{{Address: resolver, Protocol: "tcp"}, {Address: resolver, Protocol: "udp"}}

	for name, service := range network.Services {
		routed := routes[service.VIP.Addr()]

		for _, port := range service.Ports() {
			all = append(all, frontendOf(service, port, routed))
		}

		if backends[name] && service.VIP.Port() != 0 {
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

// frontendOf returns the Frontend for one port of a service: its virtual IP and port, and the replicas to which the
// kernel forwards it. The routed argument, from [proxy.KernelPath.Route], says which replicas get new connections and
// which only keep their existing ones.
func frontendOf(service clusterapi.Endpoints, port clusterapi.Port, routed driver.Frontend) driver.Frontend {
	frontend := driver.Frontend{Address: netip.AddrPortFrom(service.VIP.Addr(), port.Number), Protocol: "tcp"}

	switch {
	case port.UDP:
		// A UDP flow has no end that could be waited for, so replicas are not drained.
		frontend.Protocol = "udp"
		frontend.Replicas = datagramTargets(service, routed)
	case service.Kernel:
		frontend.Replicas = routed.Replicas
		frontend.Draining = routed.Draining
	default:
		// The service may have used the kernel path until recently, so keep the existing flows.
		frontend.Draining = slices.Concat(routed.Replicas, routed.Draining)
	}

	// For the first TCP port, keep the port that is listed with each replica. Old and new replicas listen on different
	// ports while an update changes that port.
	if port.UDP || port.Number != service.VIP.Port() {
		frontend.Replicas = clusterapi.OnPort(frontend.Replicas, port.Number)
		frontend.Draining = clusterapi.OnPort(frontend.Draining, port.Number)
	}

	return frontend
}

// datagramTargets returns the replicas that receive a service's UDP traffic, which are normally the healthy ones. If
// there are none, it returns the failing and standby replicas that the service still lists, as the proxy does for TCP.
func datagramTargets(service clusterapi.Endpoints, routed driver.Frontend) []netip.AddrPort {
	if len(routed.Replicas) > 0 {
		return routed.Replicas
	}

	return slices.DeleteFunc(slices.Clone(routed.Draining), func(replica netip.AddrPort) bool {
		return !slices.Contains(service.Replicas, replica) && !slices.Contains(service.Standby, replica)
	})
}
