package linux

import (
	"cmp"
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
)

// routeProtocol marks Keel's routes, so that no others are removed.
const routeProtocol = 107

func (n network) configureCluster(ctx context.Context, c driver.Cluster, addresses []netip.Prefix) error {
	err := n.updateFirewall(ctx, func(f *firewall) {
		f.Cluster = c.Jails
		f.Services = c.Services
	})
	if err != nil {
		return err
	}

	bridge, err := netlink.LinkByName(apijail.DefaultBridge)
	if err != nil {
		return err
	}

	// Peers only accept traffic from the cluster's range, so the host needs an address there
	// even while it has no jail.
	source := apijail.Gateway(c.Subnet).Addr()
	c.VIPs = append(slices.Clip(c.VIPs), source)

	add, remove := c.AliasChanges(addresses)
	for _, alias := range remove {
		err = cmp.Or(err, netlink.AddrDel(bridge, toAddr(alias)))
	}

	for _, alias := range add {
		err = cmp.Or(err, netlink.AddrReplace(bridge, toAddr(alias)))
	}

	if err != nil {
		return fmt.Errorf("set virtual IPs: %w", err)
	}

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

	missing := maps.Clone(c.Routes)
	for _, r := range routes {
		subnet, _ := netip.ParsePrefix(r.Dst.String())
		if missing[subnet].String() == r.Gw.String() {
			delete(missing, subnet)
		} else if c.Jails.Contains(subnet.Addr()) && r.Type != fallback.Type {
			err = cmp.Or(err, netlink.RouteDel(&r))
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
			err = cmp.Or(err, fmt.Errorf("add route to %s via %s: %w: nodes must share a network segment",
				subnet, missing[subnet], failed))
		}
	}

	return err
}
