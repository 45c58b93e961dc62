package network

import (
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

const peerKey = "mJ0e0M1Yp5yqkq6l6sZbY3bD7xkQvU1Wk0o3g5y2n3M="

func TestReadWireGuard(t *testing.T) {
	const at = "network.overlay.wireguard"
	appliancetest.RunReaderCases(t, ReadWireGuard, []appliancetest.ReaderCase{
		{"a key file", appliancetest.Tree{
			"etc/wireguard/a.conf": "", "etc/wireguard/wg0.conf": "[Interface]\nAddress = fd7a:11c2:90::1/64, 10.0.0.1/24, fd7a::2/64\nListenPort = 51820\nPostUp = wg set %i private-key /etc/wireguard/%i.key\n" +
				"[Peer]\nPublicKey = " + peerKey + "\nPresharedKey = hunter2\nEndpoint = [2001:DB8::9]:51820\nAllowedIPs = fd7a:11c2:90::2, 10.0.0.9/24\nPersistentKeepalive = 25\n",
		}, at + ".interface wg0 hint ROOT/etc/wireguard configures several interfaces, but the spec describes one\n" +
			at + ".address fd7a:11c2:90::1/64 hint ROOT/etc/wireguard/wg0.conf also has fd7a::2/64\n" + at + ".ipv4_address 10.0.0.1/24\n" + at + ".listen_port 51820\n" +
			at + ".private_key.file /etc/wireguard/wg0.key\n" + at + ".peers." + peerKey + ".endpoint [2001:DB8::9]:51820\n" +
			at + ".peers." + peerKey + ".allowed_ips fd7a:11c2:90::2/128, 10.0.0.0/24\n" + at + ".peers." + peerKey + ".persistent_keepalive 25\n"},
		{"a key in the file, and commands", appliancetest.Tree{"etc/wireguard/vpn.conf": "[Interface]\nPrivateKey = hunter2\nPostUp = wg addconf %i more.conf\n"},
			at + ".interface vpn\n" + at + ".private_key nothing secret wireguard_vpn\n" + at + ".peers ? ROOT/etc/wireguard/vpn.conf runs commands, which may add peers\n"},
		{"none", appliancetest.Tree{"etc/x": ""}, ""},
		{"malformed", appliancetest.Tree{"etc/wireguard/wg0.conf": "hunter2"}, at + " ? ROOT/etc/wireguard/wg0.conf line 1: not a valid wg-quick setting\n"},
	})
}
