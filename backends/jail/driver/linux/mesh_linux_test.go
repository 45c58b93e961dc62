package linux

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/test/support/parts"
)

func TestRequireTunnel_takesNoNetworkFromTheHost(t *testing.T) {
	parts.Need(t, "root")

	for own, wantRoutes := range map[string]int{"192.0.2.1/24": 1, "10.0.0.1/8": 0} {
		n := network{&system{firewall: firewall.New(t.TempDir())}}

		var routes []netlink.Route

		err := netthread.Run(func(*os.File) (err error) {
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				return err
			}

			uplink := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}, PeerName: "eth1"}
			prepared := errors.Join(
				netlink.LinkAdd(uplink),
				netlink.AddrAdd(uplink, toAddr(netip.MustParsePrefix(own))),
				n.requireTunnel(t.Context(), []netip.Prefix{netip.MustParsePrefix("10.78.0.0/16")}),
			)
			routes, err = netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Type: unix.RTN_UNREACHABLE}, netlink.RT_FILTER_TYPE)

			return errors.Join(prepared, err)
		})

		if config, _ := n.firewall.Config(); err != nil || len(routes) != wantRoutes || len(config.Encrypted) != 1 {
			t.Errorf("%s: got the routes %v, the ranges %v, and %v", own, routes, config.Encrypted, err)
		}
	}
}

func TestNetworksOf_hasGatewaysButNoDefaultRoute(t *testing.T) {
	to := func(prefix string) *net.IPNet { return toAddr(netip.MustParsePrefix(prefix)).IPNet }
	routes := []netlink.Route{{Dst: to("0.0.0.0/0"), Gw: net.IPv4(10, 78, 0, 1)}, {Dst: to("0.0.0.0/1")}, {Dst: to("10.0.0.0/8")}}

	if got := fmt.Sprint(networksOf(routes)); got != "[10.0.0.0/8 10.78.0.1/32]" {
		t.Errorf("got %s", got)
	}
}
