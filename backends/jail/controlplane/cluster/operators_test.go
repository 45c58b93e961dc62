package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

// TestSoakOperators checks histories in which no jail and no host fails by itself. Whatever operators
// do then, and whichever agents are unreachable, a good version of a stateless service keeps serving.
func TestSoakOperators(t *testing.T) {
	forEachHistory(t, 200, func(s *simulation, random *rand.Rand) error {
		s.useMachines()
		s.deploy("web", 1+random.IntN(2), "v1")

		if !s.converge("web") {
			return fmt.Errorf("the service does not start: %+v", s.Services().List())
		}

		var steps []string
		for range 12 {
			steps = append(steps, s.operate(random))

			for range 1 + random.IntN(14) {
				s.run(1)
				steps = append(steps, ".")

				if err := s.checkServed("web"); err != nil {
					return fmt.Errorf("after %v: %w", steps, err)
				}
			}
		}

		if err := s.endWith("untried"); err != nil {
			return fmt.Errorf("after %v: %w", steps, err)
		}

		return nil
	})
}

// TestSoakLittleRoom checks that replicas which were kept for safety give way to the declared ones.
func TestSoakLittleRoom(t *testing.T) {
	forEachHistory(t, 100, func(s *simulation, random *rand.Rand) error {
		s.useMachines()
		s.onePerNode = true
		s.deploy("web", 2, "v1")
		s.run(10)

		for range 12 {
			s.operate(random)
			s.run(1 + random.IntN(14))
		}

		return s.endWith("untried")
	})
}

// endWith ends all faults. Nothing that was kept for safety may then hold up a good version.
func (s *simulation) endWith(version string) error {
	for _, h := range s.hosts {
		h.setAgent(true)
		h.machine.noRegistry = false
		must.Get(s.Nodes().Uncordon(h.name))
	}

	s.run(6)
	s.deploy("web", 2, version)

	if !s.converge("web") || s.state.Services["web"].Image.Ref != version {
		return fmt.Errorf("the last update does not complete: %+v", s.Services().List())
	}

	return nil
}

// operate does one thing, and returns its description.
func (s *simulation) operate(random *rand.Rand) string {
	versions := []string{
		"v1", "v2", startsSlowly, startsSlowly, neverReady, exitsLater, exitsAtOnce, unpullable, rejected, fitsNoNode,
	}

	service := s.state.Services["web"]
	h := s.hosts[random.IntN(len(s.hosts))]

	switch random.IntN(14) {
	case 0:
		h.setAgent(false)
		return "disconnect " + h.name
	case 1:
		s.crashLeader(random)
		return "crash the leader"
	case 2:
		// With less room, an update is documented to be one replica short.
		for _, other := range s.hosts {
			must.Get(s.Nodes().Uncordon(other.name))
		}

		must.Get(s.Nodes().Drain(h.name))

		return "drain " + h.name
	case 3:
		replicas := 1 + random.IntN(3)
		s.deploy("web", replicas, service.Image.Ref)

		return fmt.Sprint("scale to ", replicas)
	case 4:
		must.Get(s.Services().Restart("web", service.Image.Ref, clusterapi.Image{Ref: service.Image.Ref}))
		return "restart"
	case 5:
		h.machine.noRegistry = !h.machine.noRegistry
		return "toggle the registry of " + h.name
	case 6, 7, 8:
		version := versions[random.IntN(len(versions))]
		s.deploy("web", service.Document.Spec.Replicas, version)

		return "apply " + version
	case 9:
		replicas := 1 + random.IntN(3)
		version := versions[random.IntN(len(versions))]
		s.deploy("web", replicas, version)

		return fmt.Sprint("apply ", version, " and scale to ", replicas)
	case 10:
		_, _ = s.Services().Undo("web", 0) // there may be nothing to return to
		return "undo"
	default:
		h.setAgent(true)
		return "hear " + h.name
	}
}

// checkServed fails unless a good version runs, and each host that is in touch reaches the service.
func (s *simulation) checkServed(service string) error {
	if s.working(service, "v1", "v2", startsSlowly) == 0 {
		return fmt.Errorf("no good version works: there are %v", s.running())
	}

	for _, client := range s.hosts {
		informed := !client.cut && client.network.Hash == s.publishedHash()
		if informed && !s.request(client, service) {
			return fmt.Errorf("%s knows %v, and there are %v", client.name, client.network.Services[service], s.running())
		}
	}

	return nil
}

func (s *simulation) publishedHash() string {
	if network := s.monitor.Network(); network != nil {
		return network.Hash
	}

	return ""
}

// serving returns three machines with some replicas of web.
func serving(t *testing.T, replicas int) *simulation {
	t.Helper()

	s := simulate(3).useMachines()
	s.deploy("web", replicas, "v1")

	if !s.converge("web") {
		t.Fatalf("got %+v", s.Services().List())
	}

	return s
}

// serveUntil lets time pass, in which web must be served, until a condition holds.
func (s *simulation) serveUntil(t *testing.T, done func() bool) {
	t.Helper()

	for range 200 {
		s.run(1)

		if err := s.checkServed("web"); err != nil {
			t.Fatal(err)
		}

		if done() {
			return
		}
	}

	t.Fatalf("the condition does not come true: %+v", s.Services().List())
}

func (s *simulation) webHasConverged() bool { return must.Get(s.Services().Get("web")).Converged }

func (s *simulation) hostOf(jail string) *simulatedHost {
	node := s.state.Jails[jail].Node

	return s.hosts[slices.IndexFunc(s.hosts, func(h *simulatedHost) bool { return h.name == node })]
}

func TestUpdate_duringAnotherKeepsTheGoodReplica(t *testing.T) {
	s := serving(t, 1)
	s.deploy("web", 1, "untried")
	s.serveUntil(t, func() bool { return len(must.Get(s.Services().Get("web")).Endpoints) == 2 })

	generation := s.state.Jails["web-0"].Generation
	s.deploy("web", 1, neverReady)
	s.serveUntil(t, s.webHasConverged)

	contains(t, s.state.Jails["web-0"].Generation == generation, "true")
}

func TestUpdate_survivesTheLossOfTheNewReplicasAgent(t *testing.T) {
	s := serving(t, 1)
	s.deploy("web", 1, startsSlowly)
	s.serveUntil(t, func() bool { return s.state.Services["web"].SurgeIndex() == 0 })

	s.hostOf("web-1").setAgent(false)
	s.serveUntil(t, s.webHasConverged)
}

func TestScaleDown_keepsWhatWorksUntilTheRestDoes(t *testing.T) {
	s := serving(t, 3)
	s.hostOf("web-0").setPower(false)
	s.hostOf("web-1").setPower(false)
	s.run(6)

	s.deploy("web", 1, "v1")
	s.serveUntil(t, s.webHasConverged)
}

func TestUpdate_withoutReplicasProvesNothing(t *testing.T) {
	s := serving(t, 1)
	s.deploy("web", 0, exitsLater)
	contains(t, s.converge("web"), "true")
	s.run(60)

	s.deploy("web", 2, exitsLater)
	contains(t, s.converge("web"), "true")
	contains(t, must.Get(s.Services().Get("web")).Failure, "revision 2 was rolled back to revision 1: web-")
	contains(t, s.working("web", "v1"), "2")
}

func TestUnreachableNode_getsNoTrafficAtAnAddressThatHasPassedOn(t *testing.T) {
	s := simulate(1).useMachines()
	host := s.hosts[0]
	s.deploy("db", 1, "v1")
	contains(t, s.converge("db"), "true")

	// The host is installed again, so the database waits for its volume.
	clear(host.machine.volumes)
	clear(host.machine.processes)
	s.deploy("web", 1, "v1")
	contains(t, s.converge("web"), "true")

	s.hosts = append(s.hosts, must.Get(s.join("node-2")))
	host.setAgent(false)
	s.run(10)

	contains(t, s.hosts[1].network.Services["db"].Replicas, "[]")
}

func TestDrain_ofAnUnprovenReplicaKeepsTheGoodOne(t *testing.T) {
	s := serving(t, 1)
	generation := s.state.Jails["web-0"].Generation

	s.deploy("web", 1, exitsLater)
	s.run(3)
	must.Get(s.Nodes().Drain(s.hostOf("web-1").name))
	s.serveUntil(t, s.webHasConverged)

	contains(t, s.state.Jails["web-0"].Generation == generation, "true")
}

func TestRollback_beginsWithTheLatestRevision(t *testing.T) {
	s := serving(t, 2)
	s.deploy("web", 2, "v2")
	s.serveUntil(t, func() bool { return s.working("web", "v2") == 2 })

	s.deploy("web", 2, "untried")
	s.serveUntil(t, func() bool { return s.working("web", "untried") == 1 })
	s.run(2)
	s.restart()

	must.Get(s.Services().Undo("web", 0))
	s.serveUntil(t, func() bool { return s.working("web", "v1") == 2 })
	contains(t, s.working("web", "untried"), "0")
}

func TestUpdate_waitsForTheMonitorOfASlowProbe(t *testing.T) {
	s := serving(t, 1)

	doc, image := serviceDoc("web", 1, failsLater)
	doc.Spec.MinReadySeconds = new(lifetime)
	doc.Spec.ProgressDeadlineSeconds = 15
	doc.Spec.Template.ReadinessProbe = &apijail.Probe{
		HTTPGet:          &apijail.HTTPGetAction{Path: "/", Port: 80},
		PeriodSeconds:    10,
		FailureThreshold: 3,
	}

	must.Get(s.Services().Apply(doc, image))
	s.serveUntil(t, s.webHasConverged)
	contains(t, must.Get(s.Services().Get("web")).Failure, "was rolled back")
}

func TestUpdate_stopsNoReplicaForOneThatFitsNowhere(t *testing.T) {
	s := serving(t, 2)
	s.hostOf("web-0").machine.processes["web-0"].age = -1000
	s.run(3)

	s.deploy("web", 1, rejected)
	s.serveUntil(t, func() bool { return s.state.Jails["web-0"].Node == "" })

	s.deploy("web", 1, fitsNoNode)
	s.serveUntil(t, func() bool { return s.state.Services["web"].Image.Ref == "v1" || s.state.Jails["web-1"] == nil })
	contains(t, s.state.Jails["web-1"] != nil, "true")
}

func TestUpdate_keepsTheCopyOfAReplicaThatCannotMove(t *testing.T) {
	s := serving(t, 1)
	home := s.hostOf("web-0")

	for _, h := range s.hosts {
		h.machine.noRegistry = h != home && h != s.hosts[1]
	}

	s.deploy("web", 1, neverReady)
	s.run(3)

	home.setAgent(false)
	s.serveUntil(t, func() bool { return s.hostOf("web-0") != home })

	home.setAgent(true)
	s.serveUntil(t, s.webHasConverged)
}
