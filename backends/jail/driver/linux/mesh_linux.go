package linux

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
	"github.com/tlspu/keel/backends/jail/driver/linux/wireguard"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/core/report"
)

// DescribeHost returns the facts that a control plane checks before this host joins: the networks that the host has
// routes to, and whether it can run WireGuard. It does not fill in the host's address.
func DescribeHost(ctx context.Context) (clusterapi.NodeInfo, error) {
	routes, err := dump(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return clusterapi.NodeInfo{}, fmt.Errorf("list routes: %w", err)
	}

	routes = slices.DeleteFunc(routes, func(route netlink.Route) bool {
		link, err := netlink.LinkByIndex(route.LinkIndex)
		leadsToJails := err == nil && strings.HasPrefix(link.Attrs().Name, bridgePrefix)

		return leadsToJails || route.Protocol == routeProtocol || route.Type != unix.RTN_UNICAST
	})

	return clusterapi.NodeInfo{Networks: networksOf(routes), NoTunnel: report.OneLine(wireguard.Check(ctx))}, nil
}

// networksOf returns the destination networks of routes, sorted. It also includes each gateway as a /32, because on a
// host with a /32 address the gateway is not in any of those networks.
func networksOf(routes []netlink.Route) (networks []netip.Prefix) {
	// Ignore wider routes. They are default routes, or the two /1 routes with which a VPN overrides the default.
	const minBits = 8

	for _, route := range routes {
		for _, text := range []string{route.Dst.String(), route.Gw.String() + "/32"} {
			if network, err := netip.ParsePrefix(text); err == nil && network.Bits() >= minBits {
				networks = append(networks, network)
			}
		}
	}

	slices.SortFunc(networks, netip.Prefix.Compare)
	networks = slices.Compact(networks)

	return networks[:min(len(networks), clusterapi.MaxHostNetworks)]
}

func (n network) requireTunnel(ctx context.Context, ranges []netip.Prefix) error {
	err := n.firewall.Update(ctx, func(f *firewall.Config) { f.Encrypted = ranges })
	if err != nil || len(ranges) == 0 {
		return err
	}

	// The host itself probes replicas, possibly before the firewall is loaded. So a route must also keep those packets
	// from leaving unencrypted.
	host, err := addressesByInterface()
	if err != nil {
		return err
	}

	if slices.ContainsFunc(slices.Concat(slices.Collect(maps.Values(host.Host))...), ranges[0].Overlaps) {
		return nil // the host uses these addresses itself; the cluster setup reports that conflict
	}

	return addFallbackRoute(ranges[0])
}

// nextHops sets up or removes the WireGuard tunnel, and returns the next hop for the subnet of each other node. The
// returned map is usable even if there is an error.
func (n network) nextHops(ctx context.Context, c driver.Cluster) (hops map[netip.Prefix]nextHop, err error) {
	defer wrap(&err, "configure", "WireGuard")

	hops = map[netip.Prefix]nextHop{}

	if c.Mesh == nil {
		for subnet, gateway := range c.Routes {
			hops[subnet] = nextHop{gateway: gateway.AsSlice()}
		}

		return hops, wireguard.Remove()
	}

	mtu, err := tunnelMTU(c.Mesh.Address)
	if err != nil {
		return nil, err
	}

	link, err := wireguard.EnsureLink(ctx, mtu)
	if err != nil {
		return nil, err
	}

	for subnet := range c.Mesh.Peers {
		hops[subnet] = nextHop{link: link.Attrs().Index}
	}

	return hops, errors.Join(n.tunnel.Configure(ctx, *c.Mesh), n.limitJailMTUs(mtu))
}

// tunnelMTU returns the MTU for the tunnel. It takes the lowest MTU among the default routes and the interface with the
// node's address, and subtracts the tunnel's overhead.
func tunnelMTU(own netip.Addr) (int, error) {
	mtu, err := uplinkMTU()
	if err != nil {
		return 0, err
	}

	addresses, err := dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })

	for _, address := range addresses {
		if !address.IP.Equal(own.AsSlice()) {
			continue
		}

		if link, err := netlink.LinkByIndex(address.LinkIndex); err == nil {
			mtu = min(mtu, link.Attrs().MTU)
		}
	}

	return mtu - driver.TunnelOverhead, err
}

// jailMTU returns the MTU for a jail's new link: the tunnel's MTU if there is a tunnel, and otherwise the uplink's.
func jailMTU() (int, error) {
	if tunnel, _ := wireguard.Link(); tunnel != nil { // after an error, limitJailMTUs corrects the MTU later
		return tunnel.Attrs().MTU, nil
	}

	return uplinkMTU()
}

// limitJailMTUs lowers the MTU of the jails' links to mtu. This is needed for links that were created before the tunnel
// existed, or before the tunnel's MTU was lowered.
func (n network) limitJailMTUs(mtu int) error {
	links, err := dump(netlink.LinkList)

	for _, outer := range links {
		jail := describe(outer.Attrs()).Jail
		if jail == "" || outer.Attrs().MTU <= mtu {
			continue
		}

		// Ignore errors, because the jail may be in the middle of being destroyed. Otherwise the next pass tries again,
		// and until then the jail learns the MTU through ICMP.
		if setInnerMTU(jails(n).netns(jail), mtu) == nil {
			_ = netlink.LinkSetMTU(outer, mtu)
		}
	}

	return err
}

func setInnerMTU(namespace string, mtu int) error {
	return netthread.In(namespace, func() error {
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}

		return netlink.LinkSetMTU(eth0, mtu)
	})
}
