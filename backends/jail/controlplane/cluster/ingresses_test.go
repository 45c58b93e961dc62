package cluster

import (
	"maps"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func ingressDoc(name, host, node string) *apijail.Ingress {
	service, _ := serviceDoc("web", 0, "v1")
	return &apijail.Ingress{Metadata: apijail.Metadata{Name: name}, Spec: apijail.IngressSpec{
		Host: host, Node: node, Backend: apijail.Backend{Service: "web", Port: service.Spec.Port}, TLS: apijail.TLS{Email: "ops@example.com"},
	}}
}

// serveIngresses lets all hosts act on their ingresses.
func (s *simulation) serveIngresses() {
	s.run(8)
	for _, h := range s.hosts {
		r := &h.report.Ingress
		r.Synced = h.received.Position
		r.States = map[string]clusterapi.IngressState{}
		for name, a := range h.received.Ingresses {
			r.States[name] = clusterapi.IngressState{Generation: a.Generation, Ready: true}
		}
	}
	s.run(2)
}

func TestIngress_staysOnItsNode(t *testing.T) {
	s := simulate(3)
	contains(t, second(s.Ingresses().Apply(ingressDoc("a", "a.test", ""))), `no service "web"`)
	must(s.Services().Apply(serviceDoc("web", 0, "v1")))
	must(s.Ingresses().Apply(ingressDoc("a", "*.a.test", "")))
	s.serveIngresses()
	contains(t, must(s.Ingresses().Get("a")).Message, "no DNS provider for a wildcard")
	s.hosts[1].report.Ingress.ACME = true
	s.run(2)
	must(s.Ingresses().Apply(ingressDoc("a", "a.test", "")))
	s.serveIngresses()
	contains(t, must(s.Ingresses().Get("a")), "node-2 true")

	wrongPort := ingressDoc("b", "b.test", "")
	wrongPort.Spec.Backend.Port++
	contains(t, second(s.Ingresses().Apply(wrongPort)), "service web has port")
	contains(t, second(s.Ingresses().Apply(ingressDoc("b", "A.test", ""))), "belongs to ingress a")
	contains(t, second(s.Ingresses().Apply(ingressDoc("b", "b.test", "node-9"))), "no node")
	contains(t, second(s.Ingresses().Apply(ingressDoc("a", "a.test", "node-1"))), "delete it first")
	doc, image := serviceDoc("app", 1, "v1")
	j := doc.Replica(0)
	j.Spec.Ports = apijail.IngressPorts()
	must(s.Jails().Apply(&j, image, "node-2", false))
	contains(t, must(s.Jails().Get("app-0")).Message, "host port in use")
	must(s.Jails().Apply(&j, image, "node-1", false))

	must(s.Ingresses().Apply(ingressDoc("a", "new.test", "")))
	contains(t, must(s.Ingresses().Get("a")), "node-2 false")
	s.hosts[0].report.Ingress.ACME, s.hosts[2].report.Ingress.ACME = true, true
	must(s.Nodes().Drain("node-2"))
	s.serveIngresses()
	s.restart()
	s.serveIngresses()
	contains(t, must(s.Ingresses().Get("a")), "node-2 true")
	s.hosts[1].cut = true
	s.serveIngresses()
	contains(t, must(s.Ingresses().Get("a")), "node-2 false")
	must(s.Nodes().Remove("node-2", true))
	s.serveIngresses()
	contains(t, must(s.Ingresses().Get("a")), "node-3 true")
}

func TestIngress_deletionWaitsForTheNode(t *testing.T) {
	s := simulate(1)
	must(s.Services().Apply(serviceDoc("web", 0, "v1")))
	must(s.Ingresses().Apply(ingressDoc("a", "a.test", "node-1")))
	s.run(3)
	must(s.Ingresses().Delete("a"))
	s.run(3) // the node may be about to serve it
	contains(t, s.Ingresses().List(), "deleting")
	s.hosts[0].report.Ingress = clusterapi.IngressReport{Synced: s.hosts[0].received.Position, States: map[string]clusterapi.IngressState{"a": {}}}
	s.run(3)
	contains(t, second(s.Ingresses().Apply(ingressDoc("a", "a.test", ""))), "being deleted")
	s.serveIngresses()
	contains(t, second(s.Ingresses().Get("a")), "no ingress")
}

func TestIngress_isAdoptedAfterARestore(t *testing.T) {
	s := simulate(2)
	s.hosts[0].report.Ingress.ACME = true
	must(s.Services().Apply(serviceDoc("web", 0, "v1")))
	s.run(1)
	snapshot := maps.Clone(s.disk)
	must(s.Ingresses().Apply(ingressDoc("a", "a.test", "node-2")))
	s.serveIngresses()
	s.restore(snapshot)
	s.serveIngresses()
	contains(t, must(s.Nodes().Get("node-2")).Ingresses, "[a]")
	must(s.Ingresses().Apply(ingressDoc("a", "a.test", "")))
	must(s.Nodes().Accept("node-2"))
	s.serveIngresses()
	contains(t, must(s.Ingresses().Get("a")), "node-2 true")
}

func TestIngress_canLeaveADeadNode(t *testing.T) {
	for _, deleting := range []bool{false, true} {
		s := simulate(2)
		must(s.Services().Apply(serviceDoc("web", 0, "v1")))
		must(s.Ingresses().Apply(ingressDoc("site", "example.com", "node-1")))
		s.serveIngresses()
		if s.hosts[0].cut = true; deleting {
			must(s.Ingresses().Delete("site"))
		}
		s.run(8)
		contains(t, second(s.Ingresses().Apply(ingressDoc("site", "example.com", "node-2"))), "<nil>")
		s.hosts[0].cut = false
		s.serveIngresses()
		contains(t, [][]string{state.SortedKeys(s.hosts[0].received.Ingresses), state.SortedKeys(s.hosts[1].received.Ingresses)}, "[[] [site]]")
	}
}
