package cluster

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/test/support/must"
)

func TestManyUnreachableNodes_suspendAnUpdateAndItsDeadline(t *testing.T) {
	s := simulate(4).useMachines()
	s.deploy("web", 1, "v1")
	contains(t, s.converge("web"), "true")

	s.hosts[2].cut = true
	s.hosts[3].cut = true
	s.run(5)
	s.deploy("web", 1, "v2")
	s.run(45)
	contains(t, s.state.Jails["web-0"].Image.Ref, "v1")

	s.hosts[2].cut = false
	s.hosts[3].cut = false
	s.serveUntil(t, s.webHasConverged)
	contains(t, s.state.Jails["web-1"].Image.Ref, "v2")
}

func TestDrain_keepsTheCopyThatAnUnreachableNodeUses(t *testing.T) {
	s := serving(t, 1)
	s.hosts[2].setAgent(false)
	s.run(6)

	must.Get(s.Nodes().Drain(s.hostOf("web-0").name))
	s.run(30)
	contains(t, s.request(s.hosts[2], "web"), "true")
}

func TestDrain_keepsTheCopyUntilAllNodesUseItsSuccessor(t *testing.T) {
	s := serving(t, 1)
	drained := s.hostOf("web-0")
	must.Get(s.Nodes().Drain(drained.name))

	s.serveUntil(t, func() bool { return s.hostOf("web-0") != drained && s.state.Ready(s.state.Jails["web-0"]) })
	contains(t, s.running()["web-0"], drained.name)
}

func TestUpdate_countsNoTimeInWhichANodeIsUnreachable(t *testing.T) {
	for _, outage := range []int{3, 8} {
		s := deployed(t)
		db := s.hostOf("db-0")

		s.deploy("db", 1, "v2")
		s.serveUntil(t, func() bool { return s.working("db", "v2") == 1 && s.state.Ready(s.state.Jails["db-0"]) })

		db.cut = true
		s.run(outage)
		contains(t, s.state.Services["db"].Rollout.State, clusterapi.Progressing)

		if s.state.Nodes[db.name].Alive() {
			continue
		}

		// The proof starts again.
		db.cut = false
		s.run(3)
		contains(t, s.state.Services["db"].Rollout.State, clusterapi.Progressing)
	}
}

func TestUpdate_waitsWhileAReplicaIsOnADeadNode(t *testing.T) {
	s := simulate(3).useMachines()
	s.deploy("db", 3, "v1")
	contains(t, s.converge("db"), "true")

	s.hostOf("db-2").setPower(false)
	s.run(6)
	s.deploy("db", 3, "v2")
	s.run(20)
	contains(t, s.working("db", "v1"), "2")
}

func TestSlowNode_keepsAReplicaWhoseVolumeItMayBeCreating(t *testing.T) {
	s := simulate(2).useMachines()
	s.run(2)
	s.hosts[0].machine.agentDown = true // it sends heartbeats, but reports no progress

	s.deploy("db", 1, "v1")
	s.run(20)
	contains(t, s.state.Jails["db-0"].Node, "node-1")
}

func TestRevokedNode_hasNoRouteAfterALeaderChange(t *testing.T) {
	s := deployed(t)
	must.Get(s.Revoke("node-1"))
	s.run(1)

	s.hosts[0].cut = true
	s.restart()
	s.run(10)
	contains(t, fmt.Sprint(len(s.hosts[1].network.Routes), s.hosts[1].network.Services["db"].Replicas), "2 []")
}

func TestIngress_isNotReadyWithOnlyStandbyReplicas(t *testing.T) {
	s := simulate(2)
	must.Get(s.Services().Apply(serviceDoc("db", 1, "v1")))

	edge := s.hosts[1]
	edge.report.Ingress.ACME = true
	s.run(5)

	doc := ingressDoc("site", "example.com", edge.name)
	doc.Spec.Backend.Service = "db"
	must.Get(s.Ingresses().Apply(doc))
	s.run(2)

	edge.report.Ingress.States = map[string]clusterapi.IngressState{
		"site": {Generation: s.state.Ingresses["site"].Generation, Ready: true},
	}

	s.run(2)
	contains(t, must.Get(s.Ingresses().Get("site")).Ready, "true")

	s.hosts[0].cut = true
	s.run(8)
	contains(t, must.Get(s.Ingresses().Get("site")).Ready, "false")
}

func TestReplica_withoutAProbeGetsOneForItsPort(t *testing.T) {
	s := serving(t, 1)

	probe := s.hostOf("web-0").received.Jails["web-0"].Jail.Spec.ReadinessProbe
	if probe == nil || probe.TCPSocket.Port != 80 {
		t.Errorf("got %+v", probe)
	}
}
