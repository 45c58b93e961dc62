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

// relayPort returns the port on which the service proxy accepts the connections to all Services on
// Linux. It returns 0 on other systems, where the proxy listens on each Service's own ports.
func (o Options) relayPort() uint16 {
	// FreeBSD lets the proxy listen on a Service's port even if another program listens on that
	// port on all addresses.
	if o.runs("linux") {
		return driver.RelayPort
	}

	return 0
}

// gateway returns the source address for a FreeBSD node's connections to replicas, which is the
// gateway address of the node's jail subnet. On other systems it returns the zero value.
func (o Options) gateway() netip.Prefix {
	// Linux nodes require this source address. FreeBSD cannot select it with a route, so the proxy
	// and the probes set it explicitly.
	if o.runs("freebsd") {
		return apijail.Gateway(o.Subnet)
	}

	return netip.Prefix{}
}

// frontends lists the addresses that the host's network must be set up to serve: each port of each
// Service's virtual IP, and the cluster's DNS address. Where the kernel forwards traffic directly,
// without the proxy, the item also lists the replicas to forward to.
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
