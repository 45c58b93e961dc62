package cluster

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/test/support/must"
)

func TestBrokenPath_showsUntilItsPeerIsDead(t *testing.T) {
	s := simulate(3)
	must.Get(s.Services().Apply(serviceDoc("web", 3, "v1")))
	s.run(30)
	contains(t, must.Get(s.Services().Get("web")).Converged, "true")

	s.hosts[1].report.Platform = "linux/amd64"
	s.hosts[0].report.BrokenPaths = []clusterapi.BrokenPath{{Subnet: s.hosts[1].subnet, Cause: "a firewall"}, {Cause: "no node"}}
	s.run(2)
	contains(t, must.Get(s.Nodes().Get("node-1")).Message, "cannot reach the jails of node-2: a firewall")
	contains(t, must.Get(s.Services().Get("web")), "false node node-1: cannot reach")
	contains(t, s.Nodes().CountBrokenPaths(), "1")

	s.hosts[1].cut = true
	s.run(30)
	contains(t, s.Nodes().CountBrokenPaths(), "0")
}
