package firewall

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// systemd-networkd and NetworkManager need neither wg(8) nor /etc/wireguard.
func TestCheckTunnels_withoutWireGuardTools(t *testing.T) {
	closed := []observe.Listener{{Protocol: "udp", Port: 51999}}

	for kind, refused := range map[string]bool{"wireguard": true, "vxlan": false} {
		root := appliancetest.Tree{"sys/class/net/vpn/uevent": "DEVTYPE=" + kind + "\nINTERFACE=vpn\n"}.Write(t)
		h := appliancetest.HostAt(t, root, appliancetest.Outputs{})

		if err := (Ruleset{}).CheckTunnels(t.Context(), h, closed); (err != nil) != refused {
			t.Errorf("%s: got %v", kind, err)
		}
	}
}

func TestClosed(t *testing.T) {
	rules := Ruleset{"tcp dport { 22, 80 } accept", `iifname "wg0" tcp dport 6379 accept`}
	sockets := `tcp LISTEN 0 1 0.0.0.0:22 0.0.0.0:*
udp UNCONN 0 0 0.0.0.0:80 0.0.0.0:*
udp UNCONN 0 0 [::]:546 [::]:*
tcp LISTEN 0 1 127.0.0.1:3306 0.0.0.0:*
tcp LISTEN 0 1 0.0.0.0:6379 0.0.0.0:*
`

	closed, err := rules.Closed(t.Context(), appliancetest.HostAt(t, t.TempDir(), outputs{"ss": sockets}))
	if err != nil || len(closed) != 2 || closed[0].Port != 80 || closed[1].Port != 6379 {
		t.Errorf("got %v, %v", closed, err)
	}

	_, err = rules.Closed(t.Context(), appliancetest.HostAt(t, t.TempDir(), outputs{}))
	expectError(t, "ss fails", err, "cannot list")
}

func TestCheckTunnels(t *testing.T) {
	const (
		config = "etc/wireguard/wg0.conf"
		up     = "sys/class/net/wg0"
		atBoot = "etc/systemd/system/multi-user.target.wants/wg-quick@wg0.service"

		listens = "[Interface]\nListenPort = 51999\n"
		peer    = "[Peer]\nPublicKey = AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n"
		dials   = peer + "Endpoint = 192.0.2.9:51820\n"
	)

	wg := outputs{"wg show all": "wg0\t40000\n", "wg show wg0": "40000\n"}

	tests := []struct {
		name    string
		files   tree
		run     outputs
		process string // on the closed port 40000
		refused bool
	}{
		{"no tunnel", nil, nil, "avahi-daemon", false},
		{"OpenVPN", nil, nil, "openvpn", true},
		{"WireGuard in the kernel", nil, wg, "", true},
		{"it is up", tree{config: listens, up: "directory"}, nil, "", true},
		{"it starts at boot", tree{config: listens, atBoot: ""}, nil, "", true},
		{"it is unused", tree{config: listens}, nil, "", false},
		{"after an unused one", tree{"etc/wireguard/a.conf": "", config: listens, up: "directory"}, nil, "", true},
		{"a second device", nil, outputs{"wg show all": "wg0\t51820\nwg1\t40000\n"}, "", true},
		{"its port is open", tree{config: "[Interface]\nListenPort = 51820\n", up: "directory"}, nil, "", false},
		{"it only dials out", tree{config: "[Interface]\n" + dials, up: "directory"}, wg, "wireguard-go", false},
		{"it also listens", tree{config: listens + dials, up: "directory"}, nil, "", true},
		{"it waits on a random port", tree{config: "[Interface]\n" + peer, up: "directory"}, wg, "", true},
		{"its files are unknown", tree{"etc/wireguard": "-> wireguard"}, nil, "", true},
	}
	for _, tt := range tests {
		h := appliancetest.HostAt(t, tt.files.Write(t), tt.run)
		closed := []observe.Listener{{Protocol: "udp", Port: 40000, Process: tt.process}}

		if err := (Ruleset{"udp dport 51820 accept"}).CheckTunnels(t.Context(), h, closed); (err != nil) != tt.refused {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}

func TestCheckTunnels_allowsClosingATCPPortOfTheSameNumber(t *testing.T) {
	h := appliancetest.HostAt(t, tree{}.Write(t), outputs{"wg show all": "wg0\t51820\n"})
	closed := []observe.Listener{{Protocol: "tcp", Port: 51820, Process: "nginx"}}

	if err := (Ruleset{"udp dport 51820 accept"}).CheckTunnels(t.Context(), h, closed); err != nil {
		t.Error(err)
	}
}

func TestCheckProtocols(t *testing.T) {
	for want, files := range map[string]tree{
		"":            {"proc/net/raw": "sl local_address\n 1: 00000000:0001 00000000:0000 07\n"},
		"drop VRRP":   {"proc/net/raw": " 112: 00000000:0070 00000000:0000 07\n"},
		"drop OSPF":   {"proc/net/raw6": " 89: 00000000000000000000000000000000:0059 0:0000 07\n"},
		"cannot list": {"proc/net/raw": "directory"},
	} {
		expectError(t, want, CheckProtocols(appliancetest.HostAt(t, files.Write(t), outputs{})), want)
	}
}

func TestCheckTunnels_knowsEachDaemon(t *testing.T) {
	h := appliancetest.HostAt(t, t.TempDir(), outputs{})

	for _, name := range []string{"wireguard-go", "boringtun-cli", "tincd", "nebula", "charon-systemd", "ocserv-main"} {
		closed := []observe.Listener{{Port: 80, Process: "nginx"}, {Port: 4000, Process: name}}

		expectError(t, name, Ruleset{}.CheckTunnels(t.Context(), h, closed), "close the tunnel")
	}
}

func TestCheckProtocols_knowsEachProtocol(t *testing.T) {
	for name, number := range map[string]int{"GRE": 47, "ESP": 50, "AH": 51, "EIGRP": 88, "PIM": 103} {
		root := tree{"proc/net/raw": fmt.Sprintf("1: 0:0001 0:0\n2: 0:%04X 0:0\n", number)}.Write(t)

		expectError(t, name, CheckProtocols(appliancetest.HostAt(t, root, outputs{})), "drop "+name)
	}
}
