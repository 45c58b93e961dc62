package freebsd

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestClusterCommands(t *testing.T) {
	prefix, addr := netip.MustParsePrefix, netip.MustParseAddr
	c := driver.Cluster{
		Jails: prefix("10.78.0.0/16"), Services: prefix("10.79.0.0/16"), VIPs: []netip.Addr{addr("10.79.0.1")},
		Routes: map[netip.Prefix]netip.Addr{prefix("10.78.2.0/24"): addr("192.0.2.2"), prefix("10.78.3.0/24"): addr("192.0.2.3")},
	}
	got := fmt.Sprint(clusterCommands(c, []netip.Prefix{prefix("10.78.1.1/24"), prefix("10.79.0.9/32"), prefix("10.1.1.1/32")}, `Internet:
Destination   Gateway      Flags  Nhop#  Mtu   Netif Expire
default       192.0.2.254  UGS    1      1500  em0
10.78.1.0/24  link#3       U      2      1500  keel0
10.78.2.0/24  192.0.2.2    UGS1   3      1500  em0
10.78.3.0/24  192.0.2.33   UGS1   4      1500  em0
10.78.4.0/24  192.0.2.4    UGS    5      1500  em0
`))
	want := "[[/sbin/ifconfig keel0 inet 10.79.0.9 -alias] [/sbin/ifconfig keel0 inet 10.79.0.1/32 alias] " +
		"[/sbin/route -n delete -net 10.78.3.0/24 192.0.2.33] [/sbin/route -n add -proto1 -net 10.78.3.0/24 192.0.2.3]] <nil>"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	c.VIPs = nil
	if commands, err := clusterCommands(c, nil, "10.78.2.0/24 192.0.2.9 UGS\n10.78.3.0/24 192.0.2.3 UGS1"); err == nil || len(commands) > 0 {
		t.Errorf("with a foreign route: got %v, %v", commands, err)
	}
}
