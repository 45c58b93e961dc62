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

// frontendOf returns one port of a service. routed is what the kernel path has found out about its replicas.
func frontendOf(service clusterapi.Endpoints, port clusterapi.Port, routed driver.Frontend) driver.Frontend {
	frontend := driver.Frontend{Address: netip.AddrPortFrom(service.VIP.Addr(), port.Number), Protocol: "tcp"}

	switch {
	case port.UDP:
		// A UDP flow has no end to wait for, so none drains.
		frontend.Protocol = "udp"
		frontend.Replicas = datagramTargets(service, routed)
	case service.Kernel:
		frontend.Replicas = routed.Replicas
		frontend.Draining = routed.Draining
	default:
		frontend.Draining = slices.Concat(routed.Replicas, routed.Draining) // it may have had the kernel path
	}

	// While the first TCP port changes, each replica has its own.
	if port.UDP || port.Number != service.VIP.Port() {
		frontend.Replicas = clusterapi.OnPort(frontend.Replicas, port.Number)
		frontend.Draining = clusterapi.OnPort(frontend.Draining, port.Number)
	}

	return frontend
}

// datagramTargets falls back on the other replicas that can be reached, as the proxy does for TCP.
func datagramTargets(service clusterapi.Endpoints, routed driver.Frontend) []netip.AddrPort {
	if len(routed.Replicas) > 0 {
		return routed.Replicas
	}

	return slices.DeleteFunc(slices.Clone(routed.Draining), func(replica netip.AddrPort) bool {
		return !slices.Contains(service.Replicas, replica) && !slices.Contains(service.Standby, replica)
	})
}
