package linux

import (
	"errors"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
)

func linkFilter(l driver.Link, bridge netlink.Link) firewall.Filter {
	var gateway driver.MAC
	copy(gateway[:], bridge.Attrs().HardwareAddr)

	return firewall.LinkFilter(l.Address, l.MACs[1], gateway)
}

// filterBridge attaches Keel's packet filter (tc) to a bridge. It also pins the bridge's MAC
// address, which the kernel could otherwise change. Jails are only allowed to send frames to that
// address, so a change would cut them off.
func filterBridge(bridge netlink.Link) error {
	filter := firewall.BridgeFilter()

	if attached, err := filter.IsAttached(bridge.Attrs().Index); attached || err != nil {
		return err
	}

	if err := netlink.LinkSetHardwareAddr(bridge, bridge.Attrs().HardwareAddr); err != nil {
		return err
	}

	return filter.Attach(bridge.Attrs().Index)
}

// joinBridge adds the host's end of a link to a bridge. It sets up the port so that the jail can neither send with
// another jail's addresses, nor receive another jail's frames.
func joinBridge(outer, bridge netlink.Link) error {
	l := describe(outer.Attrs())

	if err := linkFilter(l, bridge).Attach(outer.Attrs().Index); err != nil {
		return err
	}

	if err := netlink.LinkSetMaster(outer, bridge); err != nil {
		return err
	}

	// Hairpin mode lets a jail reach its own published port.
	if err := netlink.LinkSetHairpin(outer, true); err != nil {
		return err
	}

	// With flooding, the bridge would send the frames for an idle or deleted jail to all other jails.
	if err := netlink.LinkSetFlood(outer, false); err != nil {
		return err
	}

	return netlink.NeighSet(&netlink.Neigh{
		LinkIndex:    outer.Attrs().Index,
		Family:       unix.AF_BRIDGE,
		State:        netlink.NUD_NOARP, // static
		Flags:        netlink.NTF_MASTER,
		HardwareAddr: l.MACs[1][:],
	})
}

// onBridge returns the link with the name of its bridge filled in. It also sets the link's Fault if Keel's packet
// filter (tc) on the link or on the bridge is missing or modified. The link's interface and the bridge must be up.
func onBridge(l driver.Link, outer, bridge netlink.Link) driver.Link {
	l.Bridge = bridge.Attrs().Name

	linkFiltered, linkErr := linkFilter(l, bridge).IsAttached(outer.Attrs().Index)
	bridgeFiltered, bridgeErr := firewall.BridgeFilter().IsAttached(bridge.Attrs().Index)

	if err := errors.Join(linkErr, bridgeErr); err != nil {
		l.Unknown = "read the tc filters: " + err.Error()
	} else if !linkFiltered || !bridgeFiltered {
		l.Fault = "a tc filter is missing or modified"
	}

	return l
}
