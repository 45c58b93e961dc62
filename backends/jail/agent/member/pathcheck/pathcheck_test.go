package pathcheck

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
)

func subnet(node int) netip.Prefix { return netip.MustParsePrefix(fmt.Sprintf("10.78.%d.0/24", node)) }

// network has one replica, on node 1.
func network(nodes int) clusterapi.Network {
	n := clusterapi.Network{
		Routes:   map[netip.Prefix]clusterapi.NodeRoute{},
		Services: map[string]clusterapi.Endpoints{"web": {Replicas: []netip.AddrPort{netip.MustParseAddrPort("10.78.1.2:80")}}},
	}
	for node := range nodes {
		n.Routes[subnet(node)] = clusterapi.NodeRoute{Address: netip.MustParseAddr("2001:db8::1")}
	}

	return n
}

func TestChoosePeers_coversAllNodesEvenly(t *testing.T) {
	for nodes, want := range map[int]int{1: 0, 3: 2, 50: clusterapi.MaxPaths} {
		testers := map[netip.Prefix]int{}

		for node := range nodes + 1 { // the last has no route
			for _, p := range choosePeers(subnet(node), network(nodes)) {
				testers[p.subnet]++
			}
		}

		for node := range nodes {
			if got := testers[subnet(node)]; got != want {
				t.Errorf("node %d of %d is tested by %d, want %d", node, nodes, got, want)
			}
		}
	}
}

func TestRound_namesTheCause(t *testing.T) {
	isNode := func(e echo) bool { return e.to.As4()[3] == 1 }

	tests := []struct {
		want      string
		answers   func(echo) bool
		encrypted bool
		noRoute   bool
		err       error
	}{
		{want: "[]", answers: func(e echo) bool { return !isNode(e) }},
		{want: "large packets", answers: func(e echo) bool { return !e.large }},
		{want: "its jails do not", answers: isNode},
		{want: "set network: wireguard"},
		{want: "open UDP port 7621", encrypted: true},
		{want: "no route to 2001:db8::1", encrypted: true, noRoute: true},
		{want: "cannot be tested", err: os.ErrPermission},
	}

	for _, tt := range tests {
		c := New(subnet(0))
		c.hasRoute = func(netip.Addr) bool { return !tt.noRoute }
		c.ping = func(_ context.Context, _ netip.Addr, echoes []echo) (map[echo]bool, error) {
			answered := map[echo]bool{}
			for _, e := range echoes {
				answered[e] = tt.answers != nil && tt.answers(e)
			}

			return answered, tt.err
		}

		n := network(2)
		n.Encrypted = tt.encrypted

		expectRound := func(want string) {
			c.round(t.Context(), choosePeers(subnet(0), n))

			if got := fmt.Sprint(c.Broken()); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", tt.want, got, want)
			}
		}

		expectRound("[]")
		expectRound("[]")
		expectRound(tt.want)

		tt.answers = func(echo) bool { return true }
		tt.err = nil
		expectRound("[]")
	}
}
