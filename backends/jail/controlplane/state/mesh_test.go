package state

import (
	"bytes"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
)

func TestCheckHost(t *testing.T) {
	type request = clusterapi.JoinRequest

	key := func(b byte) clusterapi.TunnelKey { return clusterapi.NewTunnelKey(bytes.Repeat([]byte{b}, 32)) }
	taken := netip.MustParseAddrPort("192.0.2.1:7621")
	route := func(to string) func(*request, *State) {
		return func(r *request, _ *State) { r.Networks = []netip.Prefix{netip.MustParsePrefix(to)} }
	}

	tests := []struct {
		want string
		edit func(*request, *State)
	}{
		{"<nil>", route("10.2.0.0/16")},
		{"overlaps", route("10.0.3.1/32")},
		{"overlaps", route("10.1.0.0/24")},
		{"overlaps", func(r *request, s *State) {
			r.Address, r.NoTunnel, s.Encrypted = taken, "it needs none", false
			route("10.0.0.0/8")(r, s)
		}},
		{"needs network: wireguard", func(_ *request, s *State) { s.Encrypted = false }},
		{"but it lacks it", func(r *request, _ *State) { r.NoTunnel = "it lacks it" }},
		{"no valid WireGuard key", func(r *request, _ *State) { r.TunnelKey = "" }},
		{"no valid WireGuard key", func(r *request, _ *State) { r.TunnelKey = key(1) + "\n" }},
		{"node a has already used", func(r *request, _ *State) { r.TunnelKey = key(1) }},
		{"<nil>", func(r *request, _ *State) { r.Name, r.TunnelKey, r.Address = "a", key(1), taken }},
		{"node a has already used", func(r *request, s *State) { r.Name, r.TunnelKey, s.Nodes["a"].Revoked = "a", key(1), true }},
		{"a copy of the keys", func(r *request, _ *State) { r.Name, r.TunnelKey = "a", key(1) }},
		{"belongs to node a", func(r *request, _ *State) { r.Address = netip.AddrPortFrom(taken.Addr(), 1) }},
		{"<nil>", func(r *request, s *State) { r.Address, s.Nodes["a"].Status = taken, clusterapi.Dead }},
		{"set --advertise-addr", func(r *request, _ *State) { r.Address = netip.MustParseAddrPort("[::ffff:192.0.2.1]:1") }},
	}

	for i, tt := range tests {
		s := &State{
			Ranges: Ranges{netip.MustParsePrefix("10.0.0.0/16"), netip.MustParsePrefix("10.1.0.0/16"), true},
			Nodes:  map[string]*Node{"a": {NodeRecord: NodeRecord{Name: "a", Address: taken, TunnelKey: key(1)}}},
		}
		r := request{Name: "b", TunnelKey: key(2)}
		r.Address = netip.MustParseAddrPort("[2001:db8::2]:7621")
		tt.edit(&r, s)

		if got := fmt.Sprint(s.CheckHost(r)); !strings.Contains(got, tt.want) {
			t.Errorf("case %d: got %s, want %s", i, got, tt.want)
		}
	}
}
