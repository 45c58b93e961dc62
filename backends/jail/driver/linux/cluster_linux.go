package linux

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
)

// routeProtocol marks Keel's routes, so that no others are removed.
const routeProtocol = 107

func (n network) configureCluster(ctx context.Context, c driver.Cluster, addresses []netip.Prefix) error {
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

	return setRoutes(c, source)
}

// setVirtualIPs tries every change, and returns the first error. The bridge has the given addresses.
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

// firstError keeps one of many errors, which usually have the same cause.
type firstError struct{ err error }

func (f *firstError) keep(err error) {
	if f.err == nil {
		f.err = err
	}
}

// setRoutes tries every change of the routes to other nodes, and returns the first error.
func setRoutes(c driver.Cluster, source netip.Addr) error {
	// Subnets without a live node must not follow the default route, in either direction.
	fallback := &netlink.Route{
		Dst:      toAddr(c.Jails).IPNet,
		Type:     unix.RTN_UNREACHABLE,
		Priority: math.MaxInt32,
		Protocol: routeProtocol,
	}

	if err := netlink.RouteReplace(fallback); err != nil {
		return fmt.Errorf("add route to %s: %w", c.Jails, err)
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

	missing := maps.Clone(c.Routes)
	for _, r := range routes {
		subnet, _ := netip.ParsePrefix(r.Dst.String())
		if missing[subnet].String() == r.Gw.String() {
			delete(missing, subnet)
		} else if c.Jails.Contains(subnet.Addr()) && r.Type != fallback.Type {
			first.keep(netlink.RouteDel(&r))
		}
	}

	for _, subnet := range slices.SortedFunc(maps.Keys(missing), netip.Prefix.Compare) {
		route := &netlink.Route{
			Dst:      toAddr(subnet).IPNet,
			Gw:       missing[subnet].AsSlice(),
			Src:      source.AsSlice(),
			Protocol: routeProtocol,
		}

		if failed := netlink.RouteAdd(route); failed != nil {
			first.keep(fmt.Errorf("add route to %s via %s: %w: nodes must share a network segment",
				subnet, missing[subnet], failed))
		}
	}

	return first.err
}
