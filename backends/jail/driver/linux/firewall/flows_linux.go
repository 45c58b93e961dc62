package firewall

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

// forgetFlows deletes the conntrack entries that a change of the Config has made outdated. The kernel only applies NAT
// rules to the first packet of a flow, so these flows would otherwise never use the new rules. Errors are ignored,
// because the kernel may lack the conntrack netlink interface.
func forgetFlows(before, after Config, wasLoaded bool) {
	var filters []netlink.CustomConntrackFilter

	if ended := driver.EndedFlows(before.Frontends, after.Frontends); len(ended) > 0 {
		filters = append(filters, toReplicas(ended))
	}

	if vacated := isolation.Vacated(before.Policy, after.Policy); len(vacated) > 0 {
		filters = append(filters, ofJails(vacated))
	}

	ports := slices.Concat(changedPorts(before, after, !wasLoaded), changedPorts(after, before, !wasLoaded))
	if len(ports) > 0 {
		filters = append(filters, ports)
	}

	if !wasLoaded {
		filters = append(filters, untranslatedFrom(after.gateways()))
	}

	if len(filters) > 0 {
		_, _ = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, filters...)
	}
}

func addressOf(ip net.IP) netip.Addr {
	address, _ := netip.AddrFromSlice(ip)

	return address.Unmap()
}

// toReplicas matches the flows from a virtual IP to a replica that no longer serves it. Deleting such a flow makes it
// choose a new replica, which resets a TCP connection.
type toReplicas []driver.Flow

func (flows toReplicas) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	return slices.Contains(flows, driver.Flow{
		VIP:     addressOf(tracked.Forward.DstIP),
		Replica: addressOf(tracked.Reverse.SrcIP),
		UDP:     tracked.Forward.Protocol == unix.IPPROTO_UDP,
	})
}

// ofJails matches all flows from and to the given jail addresses. The next jail to get one of these addresses must not
// inherit them.
type ofJails []netip.Addr

func (jails ofJails) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	return slices.Contains(jails, addressOf(tracked.Forward.SrcIP)) || slices.Contains(jails, addressOf(tracked.Reverse.SrcIP))
}

// toUDPPorts matches the UDP flows to the given published ports. A client that keeps sending would otherwise keep its
// outdated flow alive.
type toUDPPorts []uint16

// changedPorts returns the published UDP host ports of each jail in c whose address or ports are
// different, or missing, in other. If all is true, it returns the UDP ports of every jail in c.
func changedPorts(c, other Config, all bool) (ports toUDPPorts) {
	for link, target := range c.Targets {
		its := other.Targets[link]
		if !all && target.Address == its.Address && slices.Equal(target.Ports, its.Ports) {
			continue
		}

		for _, port := range target.Ports {
			if port.Network() == "udp" {
				ports = append(ports, uint16(port.HostPort))
			}
		}
	}

	return ports
}

func (ports toUDPPorts) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	return tracked.Forward.Protocol == unix.IPPROTO_UDP && slices.Contains(ports, tracked.Forward.DstPort)
}

// untranslatedFrom matches the UDP flows from the given subnets that are neither masqueraded nor redirected. A flow
// that a jail started while the table was missing has no NAT, so it would never reach a virtual IP or another machine.
type untranslatedFrom []netip.Prefix

func (subnets untranslatedFrom) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	request := tracked.Forward
	reply := tracked.Reverse

	isMasqueraded := !reply.DstIP.Equal(request.SrcIP)
	isRedirected := !reply.SrcIP.Equal(request.DstIP) || reply.SrcPort != request.DstPort

	if request.Protocol != unix.IPPROTO_UDP || isMasqueraded || isRedirected {
		return false
	}

	return slices.ContainsFunc(subnets, func(subnet netip.Prefix) bool { return subnet.Contains(addressOf(request.SrcIP)) })
}
