package firewall

import (
	"testing"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/test/appliancetest"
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
