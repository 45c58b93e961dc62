package cluster

import (
	"maps"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/test/support/must"
)

func TestMesh_isNotBegunWithoutANode(t *testing.T) {
	s := simulate(1)
	encrypted := s.config
	encrypted.Ranges.Encrypted = true

	for _, step := range []struct{ reported, want string }{{"", "<nil>"}, {"it lacks it", "node-1 would be partitioned"}} {
		s.hosts[0].report.NoTunnel = step.reported
		s.run(2)
		contains(t, second(load(encrypted, "next", s.disk)), step.want)
	}

	s.restore(s.disk)
	contains(t, second(load(encrypted, "next", s.disk)), "<nil>")
}

// afterALoss has the dead node-1, and the unapproved node-2.
func afterALoss() *simulation {
	s := simulate(2)
	must.Get(s.Services().Apply(serviceDoc("db", 1, "v1")))
	s.run(5)

	backup := maps.Clone(s.disk)

	must.Get(s.Services().Apply(serviceDoc("web", 2, "v1")))
	s.run(5)

	s.hosts[0].cut = true
	s.restore(backup)
	s.run(20)

	return s
}

func TestFencing_reachesUnapprovedNodes(t *testing.T) {
	for _, fenced := range []func(*simulation){
		func(s *simulation) { must.Get(s.Revoke("node-1")) },
		func(s *simulation) { must.Get(s.Nodes().DeclareLost("node-1")) },
		func(s *simulation) { must.Get(s.Nodes().Remove("node-1", true)) },
	} {
		s := afterALoss()
		fenced(s)
		s.run(1)

		beat := s.hosts[1].heartbeat
		beat.Report = new(clusterapi.Report)
		response, _ := s.Heartbeats().Receive("node-2", beat)
		contains(t, response.PendingApproval, s.hosts[0].subnet.String())
	}
}

func TestAccept_keepsTheEncryption(t *testing.T) {
	s := afterALoss()
	must.Get(s.Nodes().DeclareLost("node-1"))
	s.hosts[1].report.Encrypted = true
	s.run(2)
	contains(t, second(s.Nodes().Approve("node-2")), "would stop encrypting")

	s.config.Ranges.Encrypted = true
	s.restart()
	s.run(2)
	contains(t, second(s.Nodes().Approve("node-2")), "<nil>")
}

func TestDeclareLost_countsForTheNextCommand(t *testing.T) {
	s := afterALoss()
	contains(t, second(s.Nodes().Approve("node-2")), "has not reported")

	s.timing.NodeTimeout = time.Hour // a node can be Dead before the term is that old
	must.Get(s.Nodes().DeclareLost("node-1"))
	contains(t, second(s.Nodes().Approve("node-2")), "<nil>")
}
