package wireguard

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/tlspu/keel/api/clusterapi"
)

func TestPeerChanges(t *testing.T) {
	key := wgtypes.Key{1}
	subnet := netip.MustParsePrefix("10.78.1.0/24")
	home := netip.MustParseAddr("2001:db8::1")
	away := netip.MustParseAddr("192.0.2.9")

	const reset = "set 1 [2001:db8::1]:7621 only [{10.78.1.0 ffffff00}]"

	type peer = wgtypes.Peer
	type route = clusterapi.NodeRoute

	tests := map[string]struct {
		edit func(*peer, *route)
		want []string
	}{
		"nothing":          {func(*peer, *route) {}, nil},
		"a replaced key":   {func(p *peer, _ *route) { p.PublicKey = wgtypes.Key{2} }, []string{"remove 2", reset}},
		"no key":           {func(_ *peer, r *route) { r.Key = "" }, []string{"remove 1"}},
		"a wider subnet":   {func(p *peer, _ *route) { p.AllowedIPs[0].Mask = net.CIDRMask(8, 32) }, []string{reset}},
		"a second subnet":  {func(p *peer, _ *route) { p.AllowedIPs = append(p.AllowedIPs, net.IPNet{}) }, []string{reset}},
		"roaming":          {func(p *peer, _ *route) { p.Endpoint = endpoint(away) }, nil},
		"roaming, in vain": {func(p *peer, _ *route) { *p = peer{PublicKey: key, AllowedIPs: p.AllowedIPs} }, []string{reset}},
		"a new address":    {func(_ *peer, r *route) { r.Address = away }, []string{"set 1 192.0.2.9:7621 only [{10.78.1.0 ffffff00}]"}},
	}

	for name, tt := range tests {
		var device Device

		wanted := route{Address: home, Key: clusterapi.NewTunnelKey(key[:])}
		first := device.peerChanges(nil, map[netip.Prefix]route{subnet: wanted})[0]
		have := peer{PublicKey: key, Endpoint: first.Endpoint, AllowedIPs: first.AllowedIPs, LastHandshakeTime: time.Now()}
		tt.edit(&have, &wanted)

		var got []string

		for _, change := range device.peerChanges([]peer{have}, map[netip.Prefix]route{subnet: wanted}) {
			if change.Remove {
				got = append(got, fmt.Sprint("remove ", change.PublicKey[0]))
			} else if change.ReplaceAllowedIPs {
				got = append(got, fmt.Sprintf("set %d %s only %v", change.PublicKey[0], change.Endpoint, change.AllowedIPs))
			}
		}

		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
