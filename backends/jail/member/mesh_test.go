package member

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/report"
)

func TestEncryptedNetwork_hasNoPlainWay(t *testing.T) {
	var guarded []netip.Prefix

	m := &Member{Options: Options{Subnet: netip.MustParsePrefix("10.0.1.0/24")}}
	m.RequireTunnel = func(_ context.Context, ranges []netip.Prefix) error {
		guarded = ranges
		return nil
	}
	m.state.Network = clusterapi.Network{
		Encrypted:   true,
		ClusterCIDR: netip.MustParsePrefix("10.0.0.0/16"),
		ServiceCIDR: netip.MustParsePrefix("10.1.0.0/16"),
		Routes:      map[netip.Prefix]clusterapi.NodeRoute{m.Subnet: {Key: "another"}, netip.MustParsePrefix("10.0.2.0/24"): {}},
	}

	must(0, m.GuardNetwork(t.Context()))

	if got := fmt.Sprint(guarded); got != "[10.0.0.0/16 10.1.0.0/16]" {
		t.Errorf("guarded %s", got)
	}

	if gateways, mesh := m.routes(m.state.Network); len(gateways) != 0 || len(mesh.Peers) != 1 {
		t.Errorf("got the gateways %v and the mesh %v", gateways, mesh)
	}

	if m.checkOwnRoute(m.state.Network) == nil {
		t.Error("another key went unnoticed")
	}
}

func TestClone_getsNoPeers(t *testing.T) {
	m := &Member{Options: Options{Subnet: netip.MustParsePrefix("10.0.1.0/24"), Address: netip.MustParseAddrPort("192.0.2.9:1")}}
	network := clusterapi.Network{Encrypted: true, Routes: map[netip.Prefix]clusterapi.NodeRoute{
		m.Subnet: {Address: netip.MustParseAddr("192.0.2.1")}, netip.MustParsePrefix("10.0.2.0/24"): {},
	}}
	away := &report.ExitError{Code: report.ExitUnreachable}

	for i, step := range []struct {
		answer error
		peers  int
	}{{nil, 0}, {away, 1}, {jailapi.Conflict.Errorf("already active"), 0}, {away, 0}} {
		m.noteAnswer(step.answer)

		if _, mesh := m.routes(network); len(mesh.Peers) != step.peers {
			t.Errorf("step %d: got %v", i, mesh.Peers)
		}
	}
}
