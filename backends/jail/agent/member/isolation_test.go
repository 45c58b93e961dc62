package member

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent/proxy"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/test/support/must"
)

type recordingProxy struct{ config proxy.Config }

func (r *recordingProxy) Update(_ context.Context, config proxy.Config) (proxy.Problems, error) {
	r.config = config

	return proxy.Problems{}, nil
}

func TestMember_passesAccessOn(t *testing.T) {
	back := []string{"back"}
	db := &apijail.Jail{Spec: apijail.Spec{Network: apijail.Network{Networks: back, InternalNetworks: back}}}

	recorder := &recordingProxy{}

	m := must.Get(New(options(t)))
	m.Proxy = recorder
	m.state.Network.ServiceCIDR = netip.MustParsePrefix("10.79.0.0/16")

	if got := m.jailState(jailapi.JailStatus{Record: jailapi.Record{Spec: db}}).Access; got == nil || !got.Equal(db.Access()) {
		t.Errorf("the control plane is told %v", got)
	}

	var policy isolation.Policy
	policy.SetJail("db", isolation.Jail{Address: netip.MustParsePrefix("10.0.0.2/24"), Access: db.Access()})

	m.PolicyChanged(&policy)
	m.updateProxy(t.Context())

	if got := fmt.Sprint(recorder.config.Internal); got != "[10.0.0.2]" {
		t.Errorf("the DNS server is told %s", got)
	}
}
