package freebsd

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

const routingTable = `Internet:
Destination   Gateway      Flags  Nhop#  Mtu   Netif Expire
default       192.0.2.254  UGS    1      1500  em0
10.78.1.0/24  link#3       U      2      1500  keel0
10.78.1.1     link#2       UHS    6      16384 lo0
10.78.2.0/24  192.0.2.2    UGS1   3      1500  em0
10.78.3.0/24  link#4       US1    4      1420  wg-keel
10.78.4.0/24  192.0.2.4    UGS    5      1500  em0
`

func testCluster() driver.Cluster {
	prefix := netip.MustParsePrefix

	return driver.Cluster{Jails: prefix("10.78.0.0/16"), Services: prefix("10.79.0.0/16"), Subnet: prefix("10.78.1.0/24")}
}

func TestAliasCommands(t *testing.T) {
	c := testCluster()
	c.VIPs = []netip.Addr{netip.MustParseAddr("10.79.0.1")}

	const want = "[[/sbin/ifconfig keel0 inet 10.79.0.9 -alias] [/sbin/ifconfig keel0 inet 10.79.0.1/32 alias] " +
		"[/sbin/ifconfig keel0 inet 10.78.1.1/24 alias]]"

	have := []netip.Prefix{netip.MustParsePrefix("10.79.0.9/32"), netip.MustParsePrefix("10.1.1.1/32")}
	if got := fmt.Sprint(aliasCommands(c, have)); got != want {
		t.Errorf("got %s", got)
	}
}

func TestRouteCommands(t *testing.T) {
	subnet := func(n int) netip.Prefix { return netip.MustParsePrefix(fmt.Sprintf("10.78.%d.0/24", n)) }
	gateway := netip.MustParseAddr("192.0.2.2")
	c := testCluster()

	expect := func(want string) {
		t.Helper()

		got := strings.NewReplacer("/sbin/route -n ", "", "-net ", "").Replace(fmt.Sprint(routeCommands(c, parseRoutes(routingTable))))
		if !strings.HasPrefix(got, want) {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}

	const fallback = " [add -proto1 10.78.0.0/16 -reject -iface lo0] "

	c.Routes = map[netip.Prefix]netip.Addr{subnet(2): gateway, subnet(3): gateway, subnet(4): gateway}
	expect("[[delete 10.78.3.0/24]" + fallback + "[add -proto1 10.78.3.0/24 192.0.2.2]] another route leads to 10.78.4.0/24")

	c.Routes = nil
	c.Mesh = &driver.Mesh{Peers: map[netip.Prefix]clusterapi.NodeRoute{subnet(2): {}, subnet(3): {}}}
	expect("[[delete 10.78.2.0/24 192.0.2.2]" + fallback + "[add -proto1 10.78.2.0/24 -iface wg-keel]] <nil>")
}

func TestNetworksOf_leavesOutKeels(t *testing.T) {
	if got := fmt.Sprint(networksOf(parseRoutes(routingTable))); got != "[10.78.4.0/24]" {
		t.Errorf("got %s", got)
	}
}

func TestTunnelConfig_noticesEachDifference(t *testing.T) {
	peer := clusterapi.NodeRoute{Address: netip.MustParseAddr("2001:db8::2"), Key: clusterapi.NewTunnelKey(make([]byte, 32))}
	config := newTunnelConfig(wgtypes.Key{1}, map[netip.Prefix]clusterapi.NodeRoute{
		netip.MustParsePrefix("10.78.2.0/24"): peer,
		netip.MustParsePrefix("10.78.3.0/24"): {Key: "x\nAllowedIPs = 0.0.0.0/0"},
	})

	if strings.Count(config.text, "AllowedIPs") != 1 || !strings.Contains(config.text, "AllowedIPs = 10.78.2.0/24\n") {
		t.Errorf("got %s", config.text)
	}

	own := fmt.Sprintf("private\t%s\t7621\toff\n", wgtypes.Key{1}.PublicKey())
	line := string(peer.Key) + "\t(none)\t[2001:db8::2]:7621\t10.78.2.0/24\t1\t2\t3\t25\n"

	for dump, want := range map[string]bool{
		own + line:              true,
		own:                     false,
		own + line + "x" + line: false,
		own + strings.Replace(line, "/24", "/8", 1):  false,
		own + strings.Replace(line, "::2", "::3", 1): false,
		"private\tother\t7621\toff\n" + line:         false,
	} {
		if config.matches(dump) != want {
			t.Errorf("%q: want %t", dump, want)
		}
	}
}

func TestFallbackRoute_takesNoNetworkFromTheHost(t *testing.T) {
	for jails, want := range map[string]bool{"10.78.0.0/16": false, "10.80.0.0/16": true} {
		n := network{&system{Options: Options{Run: transcript{netstatPath + " -rnW -f inet": routingTable}}}}

		// A transcript refuses each change, and names it.
		err := n.addFallbackRoute(t.Context(), netip.MustParsePrefix(jails))
		if strings.Contains(fmt.Sprint(err), jails+" -reject") != want {
			t.Errorf("%s: got %v", jails, err)
		}
	}
}
