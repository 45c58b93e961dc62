package cluster

import (
	"fmt"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

// See testConfig for the fields that need the next capability version.
const node1TooOld = "the agent on node-1 is too old for the field "

func withNewField(spec *apijail.Spec) { spec.WorkingDir = "/srv" }

func TestCapability_updateWaitsForAnUpgrade(t *testing.T) {
	for _, name := range []string{"web", "db"} {
		s := simulate(1)
		must.Get(s.Services().Apply(serviceDoc(name, 2, "v1")))
		s.run(5)

		doc, image := serviceDoc(name, 2, "v1")
		withNewField(&doc.Spec.Template)
		must.Get(s.Services().Apply(doc, image))

		for second := range 30 {
			if second == 15 {
				s.restart()
			}

			s.run(1)
			if got := s.hosts[0].network.Services[name].Replicas; len(got) != 2 {
				t.Fatalf("%s has the replicas %v", name, got)
			}
		}

		status := must.Get(s.Services().Get(name))
		contains(t, status.Converged, "false")
		contains(t, status.Message, node1TooOld+"workingDir")

		s.hosts[0].heartbeat.Capability = nextCapability
		s.run(30)
		contains(t, must.Get(s.Services().Get(name)).Converged, "true")
	}
}

func TestCapability_withholdsAJailUntilAnUpgrade(t *testing.T) {
	s := simulate(1)
	host := s.hosts[0]
	must.Do(s.applyJail("app", ""))
	s.run(3)

	must.Do(s.applyJail("app", "", withNewField))
	s.run(3)

	status := must.Get(s.Jails().Get("app"))
	contains(t, fmt.Sprint(status.Phase, status.Ready, status.Progressing), "Pendingfalse false")
	contains(t, status.Message, node1TooOld+"workingDir")
	contains(t, s.running(), "app:node-1")
	contains(t, host.received.Jails["app"].Jail == nil, "true")

	host.heartbeat.Capability = nextCapability
	s.run(4)
	contains(t, must.Get(s.Jails().Get("app")).Ready, "true")
	contains(t, host.received.Jails["app"].Jail.Spec.WorkingDir, "/srv")
}

func TestCapability_aDowngradedAgentGetsNothingThatWasPreparedBefore(t *testing.T) {
	s := simulate(1)
	host := s.hosts[0]
	host.heartbeat.Capability = nextCapability
	s.run(2)

	must.Do(s.applyJail("app", "", withNewField))
	s.reconcile()
	host.heartbeat.Capability = 1

	for range 3 {
		s.beat(host, false)
		contains(t, host.received.Jails["app"].Jail == nil, "true")
		s.reconcile()
	}

	contains(t, host.received.Jails["app"].Withheld, node1TooOld)
}

func TestCapability_ofAnIngress(t *testing.T) {
	s := simulate(2)
	must.Get(s.Services().Apply(serviceDoc("web", 0, "v1")))
	must.Get(s.Nodes().Cordon("node-2"))

	for name, node := range map[string]string{"pinned": "node-1", "free": ""} {
		doc := ingressDoc(name, name+".test", node)
		doc.Spec.Aliases = []string{"www." + name + ".test"}
		must.Get(s.Ingresses().Apply(doc))
		s.serveIngresses()

		status := must.Get(s.Ingresses().Get(name))
		contains(t, status.Message, node1TooOld+"aliases")
		if status.Ready || status.Node != node {
			t.Errorf("got %+v", status)
		}
	}

	withheld := s.hosts[0].received.Ingresses["pinned"]
	contains(t, fmt.Sprint(withheld.Ingress == nil, withheld.Withheld), "true"+node1TooOld)
}
