package firewall

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/tlspu/keel/backends/jail/driver"
)

// An uplink is an interface of the host on which Keel has enabled forwarding, only because the jails need it.
//
// Keel enables forwarding per interface and never changes net.ipv4.ip_forward, so that this setting still shows whether
// someone wants the host to be a router. Docker also relies on it: Docker only protects its containers if it finds the
// setting off.
type uplink struct {
	Index    int    `json:"index"`
	Name     string `json:"name"`
	IsBridge bool   `json:"isBridge,omitempty"`
}

// A forwardingPlan lists the interfaces on which IP forwarding must be enabled or disabled. It also lists the host's
// interfaces that will then forward only because the jails need it (the uplinks).
type forwardingPlan struct {
	uplinks []uplink
	enable  []string
	disable []string
}

func (p forwardingPlan) isDone(r record) bool {
	return len(p.enable)+len(p.disable) == 0 && slices.Equal(p.uplinks, r.Uplinks)
}

func planForwarding(r record) (plan forwardingPlan, err error) {
	isRouter, err := forwards("all")
	if err != nil {
		return plan, err
	}

	links, err := candidates(r)
	if err != nil {
		return plan, fmt.Errorf("list the interfaces: %w", err)
	}

	for _, link := range links {
		enabled, err := forwards(link.Name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}

		if err != nil {
			return plan, err
		}

		isOurs := slices.ContainsFunc(r.Uplinks, func(u uplink) bool { return u.Index == link.Index })

		switch {
		case slices.Contains(r.Config.Bridges, link.Name), link.Name == driver.TunnelInterface:
			plan.require(link, enabled)
		case isRouter, enabled && !isOurs:
		case r.Config.HasJails():
			plan.uplinks = append(plan.uplinks, link)
			plan.require(link, enabled)
		case enabled:
			plan.disable = append(plan.disable, link.Name)
		}
	}

	return plan, nil
}

func (p *forwardingPlan) require(link uplink, enabled bool) {
	if !enabled {
		p.enable = append(p.enable, link.Name)
	}
}

// candidates returns the interfaces whose forwarding setting may need a change: the bridges, the tunnel, the interfaces
// on which Keel enabled forwarding earlier, and those with an IPv4 address. It avoids listing all interfaces, which
// gets slower with each jail.
func candidates(r record) (links []uplink, err error) {
	// An interrupted listing may be incomplete. That is acceptable, because Keep checks again a second later.
	addresses, err := netlink.AddrList(nil, netlink.FAMILY_V4)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, err
	}

	var indexes []int
	for _, address := range addresses {
		indexes = append(indexes, address.LinkIndex)
	}

	for _, earlier := range r.Uplinks {
		indexes = append(indexes, earlier.Index)
	}

	slices.Sort(indexes)

	for _, index := range slices.Compact(indexes) {
		link, err := netlink.LinkByIndex(index)

		switch {
		case errors.As(err, new(netlink.LinkNotFoundError)):
		case err != nil:
			return nil, err
		case link.Attrs().Flags&net.FlagLoopback == 0 && !strings.HasPrefix(link.Attrs().Name, BridgePrefix):
			links = append(links, uplink{Index: index, Name: link.Attrs().Name, IsBridge: link.Type() == "bridge"})
		}
	}

	for _, bridge := range r.Config.Bridges {
		links = append(links, uplink{Name: bridge})
	}

	if len(r.Config.Encrypted) > 0 && len(r.Config.Bridges) > 0 {
		links = append(links, uplink{Name: driver.TunnelInterface})
	}

	return links, nil
}

func forwardingFile(name string) string { return "/proc/sys/net/ipv4/conf/" + name + "/forwarding" }

func forwards(name string) (bool, error) {
	value, err := os.ReadFile(forwardingFile(name))

	return string(value) != "0\n", err
}

func setForwarding(names []string, value string) error {
	for _, name := range names {
		if err := os.WriteFile(forwardingFile(name), []byte(value), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}
