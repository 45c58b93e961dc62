package cluster

import (
	"fmt"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

func (s *simulation) applyPorts(name, image string, ports ...apijail.ServicePort) error {
	doc, resolved := serviceDoc(name, 2, image)
	doc.Spec.Port = 0
	doc.Spec.Ports = ports

	return second(s.Services().Apply(doc, resolved))
}

func udp(number int) apijail.ServicePort { return apijail.ServicePort{Port: number, Protocol: "UDP"} }
func tcp(number int) apijail.ServicePort { return apijail.ServicePort{Port: number} }

func TestPorts_changeWithoutAnUpdate(t *testing.T) {
	s := deployed(t)
	generation := s.state.Jails["web-0"].Generation

	must.Do(s.applyPorts("web", "v1", udp(80), tcp(80), tcp(443)))
	contains(t, s.converge("web"), "true")
	contains(t, s.hosts[0].network.Services["web"].Ports(), "[{80 false} {80 true} {443 false}]")
	contains(t, s.state.Jails["web-0"].Generation == generation, "true")

	ingress := ingressDoc("site", "example.com", "")
	ingress.Spec.Backend.Port = 444
	contains(t, second(s.Ingresses().Apply(ingress)), "has no TCP port 444")

	ingress.Spec.Backend.Port = 443
	must.Get(s.Ingresses().Apply(ingress))

	contains(t, s.applyPorts("web", "v1", tcp(80)), "ingress site uses port 443")
}

func TestPorts_withoutTCPThereIsNoDefaultProbe(t *testing.T) {
	s := simulate(1).useMachines()
	must.Do(s.applyPorts("dns", "v1", udp(53)))
	must.Do(s.applyPorts("worker", "v1"))

	for _, name := range []string{"dns", "worker"} {
		contains(t, s.converge(name), "true")
		contains(t, s.hosts[0].received.Jails[name+"-0"].Jail.Spec.ReadinessProbe, "<nil>")
		contains(t, s.hosts[0].network.Services[name].Headless(), fmt.Sprint(name == "worker"))
	}
}

func TestNames_ofReplicasThatAreNotReadyAndOfAliases(t *testing.T) {
	s := simulate(2).useMachines()
	aliased := func(spec *apijail.Spec) { spec.Network = apijail.Network{Domain: "shop", Aliases: []string{"My_DB"}} }

	must.Do(s.applyService("peers", 2, neverReady, aliased))
	must.Do(s.applyJail("job", "", aliased))
	s.run(5)

	services := s.hosts[0].network.Services
	for index := range 2 {
		name := fmt.Sprint("peers-", index)
		contains(t, services["peers"].AddressOf(index), s.hostOf(name).machine.processes[name].address.String())
	}

	contains(t, fmt.Sprint(services["peers"].Aliases, services["jail/job"].Aliases), "[my_db.shop] [my_db.shop]")
	contains(t, services["jail/job"].Addresses, s.hostOf("job").machine.processes["job"].address.String())
	contains(t, s.hostOf("job").received.Jails["job"].Jail.Spec.DNSConfig.Searches, "[shop.svc.keel svc.keel]")

	must.Do(s.applyService("peers", 1, neverReady, aliased))
	s.run(10)
	contains(t, len(s.hosts[0].network.Services["peers"].Addresses), "1")
}
