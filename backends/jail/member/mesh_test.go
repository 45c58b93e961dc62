package member

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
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
