package controlplane

import (
	"testing"

	"github.com/tlspu/keel/api/jailapi"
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
