package controlplane

import (
	"testing"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/pki"
)

func TestRoutes_matchTheTable(t *testing.T) {
	s := new(server)
	routes := s.routes(jailapi.Endpoints())

	for _, e := range jailapi.Endpoints() {
		served := routes[e.Pattern].handle != nil || routes[onNode(e.Pattern)].handle != nil
		if served != e.Allows(jailapi.ClusterCallers) {
			t.Errorf("%s: served = %t", e.Pattern, served)
		}
	}

	for pattern := range s.handlers() {
		if routes[pattern].handle == nil {
			t.Errorf("%s has a handler, but the table does not allow it", pattern)
		}
	}
}

func TestRoutes_needARowWithARole(t *testing.T) {
	routes := new(server).routes([]jailapi.Endpoint{
		{Pattern: jailapi.GetNodes},
		{Pattern: jailapi.StopJail, Callers: jailapi.Local, Route: jailapi.ToJail},
	})
	delete(routes, "/")

	for pattern := range routes {
		t.Errorf("%s is served", pattern)
	}
}

func TestCallers_needTheRoleAndTheWholeName(t *testing.T) {
	for _, tt := range []struct {
		peer pki.Peer
		want jailapi.Callers
	}{
		{pki.Peer{Role: "node", Name: "node-1"}, jailapi.AnyNode | jailapi.NamedNode},
		{pki.Peer{Role: "node", Name: "node-10"}, jailapi.AnyNode},
		{pki.Peer{Role: "node", Name: "node"}, jailapi.AnyNode},
		{pki.Peer{Role: "viewer", Name: "node-1"}, jailapi.Viewer},
		{pki.Peer{Role: "controlplane", Name: "node-1"}, 0},
	} {
		if got := (&request{peer: tt.peer, name: "node-1"}).callers(); got != tt.want {
			t.Errorf("%+v: got %b, want %b", tt.peer, got, tt.want)
		}
	}
}
