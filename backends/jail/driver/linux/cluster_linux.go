package linux

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
)

// routeProtocol is the protocol number that marks Keel's routes, so that Keel never removes anyone else's.
const routeProtocol = 107

func (n network) configureCluster(ctx context.Context, c driver.Cluster, addresses []netip.Prefix) error {
	// Set up the tunnel first, because the firewall update enables forwarding on a new tunnel interface.
	hops, tunnelErr := n.nextHops(ctx, c)

	err := n.firewall.Update(ctx, func(f *firewall.Config) {
		f.Frontends = c.Frontends
		f.Subnet = c.Subnet
		f.Cluster = c.Jails
		f.Services = c.Services
	})
	if err != nil {
		return err
	}

	// Peers only accept traffic from the cluster's range, so the host needs an address there
	// even while it has no jail.
	source := apijail.Gateway(c.Subnet).Addr()
	c.VIPs = append(slices.Clip(c.VIPs), source)

	if err := setVirtualIPs(c, addresses); err != nil {
		return fmt.Errorf("set virtual IPs: %w", err)
	}

	return errors.Join(tunnelErr, setRoutes(c, hops, source))
}

// setVirtualIPs adds and removes virtual IPs on the default bridge, whose current addresses are passed in. It continues
// after a failure, and returns the first error.
func setVirtualIPs(c driver.Cluster, addresses []netip.Prefix) error {
	bridge, err := netlink.LinkByName(apijail.DefaultBridge)
	if err != nil {
		return err
	}

	var first firstError

	add, remove := c.AliasChanges(addresses)
	for _, alias := range remove {
		first.keep(netlink.AddrDel(bridge, toAddr(alias)))
	}

	for _, alias := range add {
		first.keep(netlink.AddrReplace(bridge, toAddr(alias)))
	}

	return first.err
}

// firstError keeps only the first of several errors, because they usually have the same cause.
type firstError struct{ err error }

func (f *firstError) keep(err error) {
	if f.err == nil {
		f.err = err
	}
}

// A nextHop says where a subnet is routed: either to the address of another node, or into the tunnel interface.
type nextHop struct {
	gateway net.IP
	link    int
}

func (h nextHop) isThatOf(route netlink.Route) bool {
	return h.gateway.Equal(route.Gw) && (h.gateway != nil || h.link == route.LinkIndex)
}

func (h nextHop) explain(subnet netip.Prefix, err error) error {
	if h.gateway == nil {
		return fmt.Errorf("add route to %s through %s: %w", subnet, driver.TunnelInterface, err)
	}

	return fmt.Errorf("add route to %s via %s: %w: if the nodes share no network segment, "+
		"set network: wireguard on the control plane", subnet, h.gateway, err)
}

// addFallbackRoute adds an "unreachable" route with the lowest priority for the cluster's whole range. It covers the
// subnets of nodes that are not live. Without it, the host would send packets for such a subnet along its default
// route, and would accept packets from that subnet on the same interface.
func addFallbackRoute(jails netip.Prefix) error {
	fallback := &netlink.Route{
		Dst:      toAddr(jails).IPNet,
		Type:     unix.RTN_UNREACHABLE,
		Priority: math.MaxInt32,
		Protocol: routeProtocol,
	}

	if err := netlink.RouteReplace(fallback); err != nil {
		return fmt.Errorf("add route to %s: %w", jails, err)
	}

	return nil
}

// setRoutes adds the missing routes to other nodes, and removes outdated routes. It continues after a failure, and
// returns the first error.
func setRoutes(c driver.Cluster, hops map[netip.Prefix]nextHop, source netip.Addr) error {
	if err := addFallbackRoute(c.Jails); err != nil {
		return err
	}

	routes, err := dump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(
			netlink.FAMILY_V4,
			&netlink.Route{Protocol: routeProtocol},
			netlink.RT_FILTER_PROTOCOL,
		)
	})
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}

	var first firstError

	missing := maps.Clone(hops)
	for _, r := range routes {
		subnet, _ := netip.ParsePrefix(r.Dst.String())
		if hop, wanted := missing[subnet]; wanted && hop.isThatOf(r) {
			delete(missing, subnet)
		} else if c.Jails.Contains(subnet.Addr()) && r.Type != unix.RTN_UNREACHABLE {
			first.keep(netlink.RouteDel(&r))
		}
	}

	for _, subnet := range slices.SortedFunc(maps.Keys(missing), netip.Prefix.Compare) {
		route := &netlink.Route{
			Dst:       toAddr(subnet).IPNet,
			Gw:        missing[subnet].gateway,
			LinkIndex: missing[subnet].link,
			Src:       source.AsSlice(),
			Protocol:  routeProtocol,
		}

		if failed := netlink.RouteAdd(route); failed != nil {
			first.keep(missing[subnet].explain(subnet, failed))
		}
	}

	return first.err
}
