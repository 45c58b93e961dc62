package heartbeat

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestNetwork_changesWithAccess(t *testing.T) {
	shop := apijail.Access{Application: "shop"}

	f := newFixture()
	f.UpdateNetwork()

	node := f.state.Nodes["a"]
	jail := clusterapi.JailState{Access: &shop, Status: jailapi.JailStatus{Address: node.Subnet.Addr().Next().String()}}

	f.state.SetReport(node, &clusterapi.Report{Jails: map[string]clusterapi.JailState{"db": jail}})
	f.UpdateNetwork()
	expect(t, "groups", len(f.Network().Groups), 1)

	same := digestService("db", clusterapi.Endpoints{}) == digestService("db", clusterapi.Endpoints{Access: shop})
	expect(t, "the same digest", same, false)
}
