package conf

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// secret stands where files have passwords and private keys. No parser keeps it.
const secret = "hunter2hunter2hunter2hunter2hunter2hunter2h="

const (
	k1 = "mJ0e0M1Yp5yqkq6l6sZbY3bD7xkQvU1Wk0o3g5y2n3M="
	k2 = "xTIBA5rboUvnH4htodjb6e697QjLERt1NAB4mZqp8Dg="
)

func withoutSecret(t *testing.T, values ...any) {
	t.Helper()
	if all := fmt.Sprintf("%+v", values); strings.Contains(all, "hunter2") {
		t.Errorf("a secret was kept: %s", all)
	}
}

func prefix(s string) netip.Prefix { return netip.MustParsePrefix(s) }

func TestParseWireGuard(t *testing.T) {
	for _, tt := range []struct {
		name, text string
		want       WireGuard
		wantErr    string
	}{
		{"two peers and one in a comment", "[interface]\nPrivateKey = " + secret + "  # secret\nAddress = 10.8.0.1/24\nAddress = 2001:db8:8::1/64\n[Peer] # first\nPublicKey = " + k1 +
			"\nAllowedIPs = 10.8.0.2/32\nAllowedIPs = 2001:DB8:8::2/128,10.9.0.0/16\nEndpoint = vpn.example.org:51820\n#[Peer]\n#PublicKey = " + k2 +
			"\n[Peer]\nPublicKey = " + k2 + "\nAllowedIPs = 10.8.0.3\nEndpoint = [2001:db8::20]:51820\nPostUp = wg addconf %i extra.conf\n",
			WireGuard{
				Addresses: []netip.Prefix{prefix("10.8.0.1/24"), prefix("2001:db8:8::1/64")}, InlineKey: true, Commands: true,
				Peers: []Peer{
					{PublicKey: k1, Endpoint: "vpn.example.org:51820", AllowedIPs: []netip.Prefix{prefix("10.8.0.2/32"), prefix("2001:db8:8::2/128"), prefix("10.9.0.0/16")}},
					{PublicKey: k2, Endpoint: "[2001:db8::20]:51820", AllowedIPs: []netip.Prefix{prefix("10.8.0.3/32")}},
				},
			}, ""},
		{"a key file", "[Interface]\r\nADDRESS=fd00::1/64, 10.0.0.1/8\r\nListenPort = 51820\r\nMTU = 1280\r\nPostUp = wg set %i private-key /etc/wireguard/%i.key\r\n[PEER]\r\nPublicKey=" + k1 + "\r\nPresharedKey=" + secret + "\r\nPersistentKeepalive = 25\r\n",
			WireGuard{Addresses: []netip.Prefix{prefix("fd00::1/64"), prefix("10.0.0.1/8")}, ListenPort: 51820, MTU: 1280, KeyFile: "/etc/wireguard/%i.key", Peers: []Peer{{PublicKey: k1, Keepalive: 25}}}, ""},
		{"keepalive off", "[Peer]\nPublicKey=" + k1 + "\nPersistentKeepalive = off\n", WireGuard{Peers: []Peer{{PublicKey: k1}}}, ""},
		{"an endpoint without brackets", "[Peer]\nPublicKey=" + k1 + "\nEndpoint = 2001:db8::20:51820\n", WireGuard{}, "line 3: not a valid wg-quick setting"},
		{"an endpoint without a port", "[Peer]\nEndpoint = vpn.example.org\n", WireGuard{}, "line 2: not a valid wg-quick setting"},
		{"a key with spare bits", "[Peer]\nPublicKey=" + k1[:42] + "N=\n", WireGuard{}, "line 2: not a valid wg-quick setting"},
		{"a secret in the wrong place", "[Peer]\nPrivateKey = " + secret + "\n", WireGuard{}, "line 2: not a valid wg-quick setting"},
		{"a secret without a section", secret, WireGuard{}, "line 1: not a valid wg-quick setting"},
		{"a peer without a key", "[Peer]\nAllowedIPs = 10.8.0.3\n", WireGuard{}, "a [Peer] has no PublicKey"},
		{"a peer twice", strings.Repeat("[Peer]\nPublicKey = "+k1+"\n", 2), WireGuard{}, "two [Peer] sections have the same PublicKey"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := ParseWireGuard(tt.text)
			if diff := cmp.Diff(tt.want, got, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
			if err != nil && err.Error() != tt.wantErr || err == nil && tt.wantErr != "" {
				t.Errorf("got error %v, want %q", err, tt.wantErr)
			}
			withoutSecret(t, got, err)
		})
	}
}

func FuzzParseWireGuard(f *testing.F) {
	f.Add("[Interface]\nAddress = 10.8.0.1/24\nPostUp = wg set %i private-key /k\n[Peer]\nPublicKey = " + k1 + "\nEndpoint=[::1]:1\nAllowedIPs=::/0,\n")
	f.Add("[peer\n=x\n[]\na\n]")
	f.Fuzz(func(t *testing.T, text string) {
		w, err := ParseWireGuard(text)
		for _, p := range w.Peers {
			if err != nil || len(p.PublicKey) != 44 || p.Endpoint != "" && !isEndpoint(p.Endpoint) {
				t.Errorf("%+v, %v of %q", p, err, text)
			}
		}
	})
}

func TestParseNetwork(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"DHCP", "[Match]\nName=eth0\n[Network]\nDHCP=yes\n", "eth0 inet6 dhcp; eth0 inet dhcp"},
		{"DHCPv4 and router advertisements", "[Match]\nName=eth0\n[Network]\nDHCP=ipv4\n", "eth0 inet6 auto; eth0 inet dhcp"},
		{"static", "[Match]\nName=eth0\n[Network]\nAddress=192.0.2.10/24\nAddress=2001:db8::10/64\nGateway=192.0.2.1\nGateway=fe80::1\n",
			"eth0 inet6 static 2001:db8::10/64 via fe80::1; eth0 inet static 192.0.2.10/24 via 192.0.2.1"},
		{"sections for addresses and routes", "[Match]\nName=eth0\n[Address]\nAddress=192.0.2.10/24\n[Route]\nDestination=10.0.0.0/8\nGateway=192.0.2.9\n[Route]\nGateway=192.0.2.1\n[Network]\nIPv6AcceptRA=no\n",
			"eth0 inet static 192.0.2.10/24 via 192.0.2.1"},
		{"no router advertisements", "[Match]\nName=eth0\n[Network]\nIPv6AcceptRA=false\nAddress=2001:db8::10/64\n", "eth0 inet6 static 2001:db8::10/64 noslaac"},
		{"a drop-in that clears", "[Match]\nName=eth0\n[Network]\nLinkLocalAddressing=ipv4\nAddress=192.0.2.10/24\n[Network]\nAddress=\nAddress=192.0.2.11/24\n", "eth0 inet static 192.0.2.11/24"},
		{"continued lines and comments", "; x\n[Match]\nName=eth1 \\\n# comment\n  eth0\n[Network]\nLinkLocalAddressing=no\nDHCP=\\\n ipv4\n", "eth0 inet dhcp"},
		{"two addresses", "[Match]\nName=eth0\n[Network]\nLinkLocalAddressing=no\nAddress=192.0.2.10/24\nAddress=192.0.2.11/24\n", "eth0 inet static 192.0.2.11/24 (F: the inet stanza of eth0 configures more than one address)"},
		{"an address from a pool", "[Match]\nName=eth0\n[Network]\nLinkLocalAddressing=no\nAddress=0.0.0.0/24\n", "eth0 inet static 0.0.0.0/24 (F: the inet stanza of eth0 has an address that networkd completes at run time)"},
		{"unmanaged", "[Match]\nName=eth0\n[Link]\nUnmanaged=yes\n", "eth0 inet6 manual; eth0 inet manual"},
		{"in a bridge", "[Match]\nName=eth0\n[Network]\nBridge=br0\n", ""},
		{"by pattern", "[Match]\nName=en* eth*\n[Network]\nDHCP=yes\n", "eth0 inet6 dhcp; eth0 inet dhcp"},
		{"all but some", "[Match]\nName=!eth0 eth1\n[Network]\nDHCP=yes\n", "does not match"},
		{"other conditions", "[Match]\nMACAddress=00:00:5e:00:53:01\n[Network]\nDHCP=yes\n", "conditions"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := ParseNetwork(tt.text)
			got := []string{"does not match"}
			if n.Conditions {
				got = []string{"conditions"}
			} else if n.Matches("eth0") {
				got = nil
				for _, i := range n.Interfaces("F", "eth0") {
					got = append(got, short(i))
				}
			}
			if diff := cmp.Diff(tt.want, strings.Join(got, "; ")); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
}

func FuzzParseNetwork(f *testing.F) {
	f.Add("[Match]\nName=!a\n[Network]\nDHCP=v4\nAddress=1.1.1.1/1 ::1\nGateway=::\n\\\n[Route\n=\n")
	f.Fuzz(func(t *testing.T, text string) {
		n := ParseNetwork(text)
		if _ = n.Matches("a"); len(n.Interfaces("F", "a")) > 2 {
			t.Errorf("more than two families of %q", text)
		}
	})
}
