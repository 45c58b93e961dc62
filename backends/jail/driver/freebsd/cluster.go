package freebsd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

const netstatPath = "/usr/bin/netstat"

// configureCluster sets up the firewall rules, the tunnel, the virtual IPs and the routes of a
// cluster node. addresses lists the current addresses of the default bridge. It only ever removes
// routes that Keel has added, which it recognizes by the route flag PROTO1.
func (n network) configureCluster(ctx context.Context, c driver.Cluster, addresses []netip.Prefix) error {
	// Load the firewall rules first, because a new address or route would be unprotected without them.
	if err := firewall(n).setCluster(ctx, c); err != nil {
		return err
	}

	tunnelErr := tunnel(n).configure(ctx, c)

	routes, err := n.routes(ctx)
	if err != nil {
		return err
	}

	commands, err := routeCommands(c, routes)
	for _, argv := range append(aliasCommands(c, addresses), commands...) {
		_, failed := n.do(ctx, argv...)
		if err == nil {
			err = failed // continue, so that the routes to the other nodes are still added
		}
	}

	return errors.Join(firewall(n).require(ctx), tunnelErr, err)
}

func aliasCommands(c driver.Cluster, addresses []netip.Prefix) (commands [][]string) {
	add, remove := c.AliasChanges(addresses)

	// The host needs its gateway address in the subnet even while it runs no jails.
	if gateway := apijail.Gateway(c.Subnet); !slices.Contains(addresses, gateway) {
		add = append(add, gateway)
	}

	for _, alias := range remove {
		commands = append(commands, []string{
			ifconfigPath, apijail.DefaultBridge, "inet", alias.Addr().String(), "-alias",
		})
	}

	for _, alias := range add {
		commands = append(commands, []string{ifconfigPath, apijail.DefaultBridge, "inet", alias.String(), "alias"})
	}

	return commands
}

// A route is one line of netstat -rnW.
type route struct {
	to     netip.Prefix // invalid for the default route
	via    string       // the gateway, or the interface if the route has no gateway
	device string
	isOurs bool
}

func (n network) routes(ctx context.Context) ([]route, error) {
	table, err := n.query(ctx, netstatPath, "-rnW", "-f", "inet")

	return parseRoutes(table), err
}

// addFallbackRoute adds a reject route for jails, the address range of all jails in the cluster.
// Packets that match no node's subnet are then rejected instead of following the default route. It
// does nothing if the range already has a route, or overlaps a network that the host uses.
func (n network) addFallbackRoute(ctx context.Context, jails netip.Prefix) error {
	routes, err := n.routes(ctx)

	exists := slices.ContainsFunc(routes, func(r route) bool { return r.to == jails })
	if err != nil || exists || slices.ContainsFunc(networksOf(routes), jails.Overlaps) {
		return err
	}

	_, err = n.do(ctx, routeAddition(jails, nowhere())...)

	return err
}

func routeAddition(to netip.Prefix, hop []string) []string {
	return append([]string{routePath, "-n", "add", "-proto1", "-net", to.String()}, hop...)
}

func nowhere() []string { return []string{"-reject", "-iface", "lo0"} }

func parseRoutes(table string) (routes []route) {
	for line := range strings.Lines(table) {
		f := strings.Fields(line) // destination, gateway, flags, next hop, MTU, interface
		if len(f) < 6 {
			continue
		}

		r := route{via: f[1], device: f[5], isOurs: strings.Contains(f[2], "1")}
		if strings.HasPrefix(r.via, "link#") {
			r.via = r.device
		}

		r.to, _ = netip.ParsePrefix(f[0])
		if host, err := netip.ParseAddr(f[0]); err == nil {
			r.to = netip.PrefixFrom(host, 32)
		}

		routes = append(routes, r)
	}

	return routes
}

// nextHops returns, for each subnet that needs a route, the arguments of route(8) that say where the route leads. The
// last argument is the gateway or the interface.
func nextHops(c driver.Cluster) map[netip.Prefix][]string {
	// Packets for a subnet without a live node must be rejected instead of following the default route.
	hops := map[netip.Prefix][]string{c.Jails: nowhere()}
	delete(hops, c.Subnet)

	for subnet, gateway := range c.Routes {
		hops[subnet] = []string{gateway.String()}
	}

	if c.Mesh != nil {
		for subnet := range c.Mesh.Peers {
			hops[subnet] = []string{"-iface", driver.TunnelInterface}
		}
	}

	return hops
}

// routeCommands returns the route(8) commands that turn the existing routes into those that the cluster needs. It
// returns an error if a needed route conflicts with a route that Keel did not add. The returned commands are safe to
// run even then.
func routeCommands(c driver.Cluster, routes []route) (commands [][]string, err error) {
	wanted := nextHops(c)
	missing := maps.Clone(wanted)

	for _, r := range routes {
		switch hop := wanted[r.to]; {
		case slices.Contains(hop, r.via):
			delete(missing, r.to)
		case r.isOurs && c.Jails.Contains(r.to.Addr()):
			commands = append(commands, r.deletion())
		case hop != nil:
			// route add would not fail here. It would append a second path (NLM_F_APPEND in route_netlink.c).
			err = fmt.Errorf("another route leads to %s via %s: remove it with %s", r.to, r.via, strings.Join(r.deletion(), " "))
			delete(missing, r.to)
		}
	}

	for _, subnet := range slices.SortedFunc(maps.Keys(missing), netip.Prefix.Compare) {
		commands = append(commands, routeAddition(subnet, missing[subnet]))
	}

	return commands, err
}

func (r route) deletion() []string {
	argv := []string{routePath, "-n", "delete", "-net", r.to.String()}
	if r.via == r.device {
		return argv
	}

	return append(argv, r.via)
}
