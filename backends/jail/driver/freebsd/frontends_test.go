package freebsd

import (
	"net/netip"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
)

func TestFrontendRules(t *testing.T) {
	address := netip.MustParseAddrPort
	local := address("10.78.0.2:80")

	cluster := pf.Cluster{
		Subnet: netip.MustParsePrefix("10.78.0.0/24"),
		Frontends: []driver.Frontend{
			{Address: address("10.79.0.7:80"), Protocol: "tcp"},
			{Address: address("10.79.0.8:80"), Protocol: "tcp", Replicas: []netip.AddrPort{local}},
			{
				Address:  address("10.79.0.9:80"),
				Protocol: "tcp",
				Replicas: []netip.AddrPort{local, address("10.78.1.2:80"), address("10.78.2.2:80")},
				Draining: []netip.AddrPort{address("10.78.3.2:80")},
			},
		},
	}

	const want = `nat inet proto tcp from 10.78.0.2 to 10.78.0.2 port 80 -> 192.0.0.8
rdr on keel0 inet proto tcp from any to 10.79.0.8 port 80 tag keel-ingress -> { 10.78.0.2 } port 80 round-robin
nat inet proto tcp from 10.78.0.2 to 10.78.0.2 port 80 -> 192.0.0.8
nat inet proto tcp from 10.78.1.2 to 10.78.1.2 port 80 -> 192.0.0.8
nat inet proto tcp from 10.78.2.2 to 10.78.2.2 port 80 -> 192.0.0.8
rdr on keel0 inet proto tcp from any to 10.79.0.9 port 80 tag keel-ingress -> { 10.78.0.2, 10.78.1.2, 10.78.2.2 } port 80 round-robin
`

	if got := string(frontendRules(cluster)); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
