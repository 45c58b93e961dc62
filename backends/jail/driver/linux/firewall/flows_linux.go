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

// forgetFlows makes the next packet of some flows use the new rules, because the kernel translates only the first.
// It is best effort: the kernel may lack the conntrack netlink interface.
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

// toReplicas matches flows that must choose a replica anew, which resets a TCP connection.
type toReplicas []driver.Flow

func (flows toReplicas) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	return slices.Contains(flows, driver.Flow{
		VIP:     addressOf(tracked.Forward.DstIP),
		Replica: addressOf(tracked.Reverse.SrcIP),
		UDP:     tracked.Forward.Protocol == unix.IPPROTO_UDP,
	})
}

// ofJails matches all flows of some addresses, which their next jails must not inherit.
type ofJails []netip.Addr

func (jails ofJails) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	return slices.Contains(jails, addressOf(tracked.Forward.SrcIP)) || slices.Contains(jails, addressOf(tracked.Reverse.SrcIP))
}

// toUDPPorts matches the flows of clients that may keep sending to some published ports.
type toUDPPorts []uint16

// changedPorts returns those of the targets that are not the same in other, or of all.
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

// untranslatedFrom matches the UDP flows from some subnets that are neither masqueraded nor redirected. If jails
// began them while the table was missing, they would reach no virtual IP and no other machine.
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
