package linux

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

// narrowListings lists only the objects of one jail, so that the cost does not grow with the number of jails.
type narrowListings struct {
	*system

	scope driver.Scope
}

func (s *system) narrow(scope driver.Scope) driver.Listings {
	n := narrowListings{system: s, scope: scope}

	return driver.Listings{
		Jails:    n.jails,
		Limits:   n.limits,
		Datasets: n.datasets,
		Mounts:   n.mounts,
		Network:  n.network,
	}
}

func (n narrowListings) jails(context.Context) (map[string]driver.Running, error) {
	return jails{n.system}.describe([]string{n.scope.Jail}), nil
}

func (n narrowListings) limits(context.Context) (map[string]driver.Limits, error) {
	return n.cgroups.listLimits([]string{n.scope.Jail})
}

func (n narrowListings) datasets(context.Context) (map[string]driver.Dataset, error) {
	d := datasets{n.system}

	list := map[string]driver.Dataset{}
	for _, name := range n.scope.Datasets {
		err := d.exists(name)
		if errors.Is(err, driver.ErrNotFound) {
			continue
		}

		if err != nil {
			return nil, err
		}

		list[name] = d.describe(name)
	}

	return list, nil
}

func (n narrowListings) mounts(ctx context.Context) ([]storage.Mount, error) {
	if n.scope.AllMounts {
		return mounts{n.system}.List(ctx)
	}

	table, err := loadTable(mounts{n.system}.tableFile(n.scope.Root))

	return table.list(), err
}

func (n narrowListings) network(ctx context.Context) (out driver.Net, err error) {
	defer wrap(&err, "list", "network")

	out, err = addressesByInterface()
	if err != nil {
		return out, err
	}

	outer, err := findLink(n.scope.Link + "a")
	if err != nil {
		return out, err
	}

	if outer != nil {
		if link := describe(outer.Attrs()); link.Jail != "" {
			out.Links[link.Name], err = withBridge(link, outer)
		}
	}

	if err != nil {
		return out, err
	}

	return network{n.system}.withFirewall(ctx, out)
}

// withBridge returns l with the name of the bridge to which outer, the host's end of the jail's
// veth pair, is attached. It returns l unchanged unless both outer and the bridge are up.
func withBridge(l driver.Link, outer netlink.Link) (driver.Link, error) {
	a := outer.Attrs()
	if a.MasterIndex == 0 || a.Flags&net.FlagUp == 0 {
		return l, nil
	}

	master, err := netlink.LinkByIndex(a.MasterIndex)
	if err != nil || master.Attrs().Flags&net.FlagUp == 0 {
		return l, err
	}

	return onBridge(l, outer, master), nil
}

// addressesByInterface returns the IPv4 addresses of the host's bridges and other interfaces. To
// stay fast on a host with many jails, it skips the jails' veth pairs, so Links is empty in the
// result.
func addressesByInterface() (driver.Net, error) {
	out := driver.Net{
		Bridges: map[string][]netip.Prefix{},
		Host:    map[string][]netip.Prefix{},
		Links:   map[string]driver.Link{},
	}

	prefixes, err := prefixesByIndex()
	if err != nil {
		return out, err
	}

	for index, addresses := range prefixes {
		link, err := netlink.LinkByIndex(index)
		switch {
		case isMissingLink(err):
		case err != nil:
			return out, err
		case isBridge(link):
			out.Bridges[link.Attrs().Name] = addresses
		default:
			out.Host[link.Attrs().Name] = addresses
		}
	}

	return out, nil
}

func isBridge(link netlink.Link) bool {
	return link.Type() == "bridge" && strings.HasPrefix(link.Attrs().Name, bridgePrefix)
}
