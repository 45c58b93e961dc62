package member

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/must"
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

	must.Do(m.GuardNetwork(t.Context()))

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

// inAMesh returns a node with one peer.
func inAMesh(t *testing.T) (m *Member, peer netip.Prefix) {
	m = must.Get(New(options(t)))
	m.Subnet = netip.MustParsePrefix("10.0.1.0/24")
	m.Address = netip.MustParseAddrPort("192.0.2.1:1")
	peer = netip.MustParsePrefix("10.0.2.0/24")

	m.state.Network.Encrypted = true
	m.state.Network.Routes = map[netip.Prefix]clusterapi.NodeRoute{m.Subnet: {Address: m.Address.Addr()}, peer: {}}

	return m, peer
}

func (m *Member) hasPeers() bool {
	_, mesh := m.routes(m.state.Network)

	return len(mesh.Peers) > 0
}

func TestClone_getsNoPeers(t *testing.T) {
	m, _ := inAMesh(t)
	away := &report.ExitError{Code: report.ExitUnreachable}

	for i, step := range []struct {
		address string
		answer  error
		want    bool
	}{
		{"192.0.2.9:1", away, false},
		{"192.0.2.1:1", away, true},
		{"192.0.2.1:1", jailapi.Conflict.Errorf("already active"), false},
		{"192.0.2.1:1", away, false},
		{"192.0.2.1:1", nil, true},
	} {
		m.Address = netip.MustParseAddrPort(step.address)
		m.noteAnswer(step.answer)

		if err := m.checkOwnRoute(m.state.Network); m.hasPeers() != step.want || (err == nil) != step.want {
			t.Errorf("step %d: has peers: %t, %v", i, m.hasPeers(), err)
		}
	}
}

func TestApplyFencing_dropsAPeerUntilTheNextNetwork(t *testing.T) {
	m, peer := inAMesh(t)
	m.Manager = must.Get(manager.NewManager(t.Context(), simulatedHost(t)))
	m.NoTunnel = "it lacks it"

	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var beat clusterapi.Heartbeat
		must.Do(json.NewDecoder(r.Body).Decode(&beat))

		pending := &clusterapi.PendingApproval{Reason: fmt.Sprint(beat.Report.Encrypted, " ", beat.Report.NoTunnel), Fenced: []netip.Prefix{peer}}
		must.Do(json.NewEncoder(w).Encode(clusterapi.Update{PendingApproval: pending}))
	}))
	defer server.Close()

	ca := m.Client.Credentials()
	issued := must.Get(ca.Issue(clusterapi.RoleControlPlane, clusterapi.ServerName, time.Now()))
	server.TLS = pki.ServerTLS(func() pki.Credentials { return issued })
	server.StartTLS()
	m.Client = clusterclient.New(clusterclient.Context{Credentials: ca, Servers: []string{server.Listener.Addr().String()}}, "", 0)

	if err := m.sendHeartbeat(t.Context(), new(heartbeatState)); fmt.Sprint(err) != "true it lacks it" {
		t.Errorf("got %v", err)
	}

	m.save(t.Context())

	if m.hasPeers() || must.Get(New(m.Options)).hasPeers() {
		t.Error("the peer stays, or returns with a restart")
	}

	m.receive(clusterapi.Update{Network: new(m.state.Network)})

	if !m.hasPeers() {
		t.Error("the peer never returns")
	}
}
