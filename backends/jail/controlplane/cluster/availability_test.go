package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/must"
)

// recoveryTime is how long requests may fail after a fault of a host, in simulated seconds.
const recoveryTime = 10

// deploy applies a service whose new replicas must stay ready for longer than exitsLater does.
func (s *simulation) deploy(name string, replicas int, image string, edits ...func(*apijail.ServiceSpec)) {
	doc, resolved := serviceDoc(name, replicas, image)
	doc.Spec.MinReadySeconds = new(lifetime)
	doc.Spec.ProgressDeadlineSeconds = 15

	if image == fitsNoNode {
		doc.Spec.Template.Resources.CPU = "64"
	}

	if s.onePerNode {
		doc.Spec.Template.Ports = []apijail.Port{{HostPort: 80}}
	}

	if s.usesSecret {
		withPassword(&doc.Spec.Template)
	}

	for _, edit := range edits {
		edit(&doc.Spec)
	}

	must.Get(s.Services().Apply(doc, resolved))
	s.commit(s.Journal().TakeWrites())
}

// converge runs until a service has converged, and reports whether it has.
func (s *simulation) converge(name string) bool {
	for range 200 {
		s.run(1)

		if must.Get(s.Services().Get(name)).Converged {
			return true
		}
	}

	return false
}

// An observer sends a request from every host to every service, once a second.
type observer struct {
	*simulation

	failing map[[2]string]int // seconds, by client and service
}

// An excuse reports whether a client's requests to a service may fail for good.
type excuse func(client *simulatedHost, service string) bool

// watch lets time pass. It fails if requests fail for longer than allowed without an excuse.
func (o observer) watch(seconds, allowed int, excused excuse) error {
	for range seconds {
		o.run(1)

		for _, client := range o.hosts {
			for _, service := range []string{"web", "db"} {
				key := [2]string{client.name, service}

				if o.request(client, service) || excused(client, service) {
					delete(o.failing, key)
					continue
				}

				o.failing[key]++
				if o.failing[key] > allowed {
					return fmt.Errorf("%s has not reached %s for %d s: it knows %v, and there are %v",
						client.name, service, o.failing[key], client.network.Services[service], o.running())
				}
			}
		}
	}

	return nil
}

// crashLeader kills the control plane in the middle of a commit.
func (s *simulation) crashLeader(random *rand.Rand) {
	s.Tick(time.Second)

	writes := s.Journal().TakeWrites()
	s.commit(writes[:random.IntN(len(writes)+1)])
	s.restart()
}

// TestSoakAvailability checks histories of faults as a user sees them.
func TestSoakAvailability(t *testing.T) {
	forEachHistory(t, 200, func(s *simulation, random *rand.Rand) error {
		s.useMachines()

		replicas := 1 + random.IntN(3)
		s.deploy("web", replicas, "v1")
		s.deploy("db", 1, "v1")

		if !s.converge("web") || !s.converge("db") {
			return fmt.Errorf("the services do not start: %+v", s.Services().List())
		}

		o := observer{simulation: s, failing: map[[2]string]int{}}
		if err := o.heartbeatFaults(random); err != nil {
			return fmt.Errorf("without a fault of a jail or the network: %w", err)
		}

		if err := o.allFaults(random, replicas); err != nil {
			return err
		}

		return o.heal(replicas)
	})
}

// heartbeatFaults are those of the control plane and of agents. They must fail no request.
func (o observer) heartbeatFaults(random *rand.Rand) error {
	never := func(*simulatedHost, string) bool { return false }

	for range 10 {
		h := o.hosts[random.IntN(len(o.hosts))]

		switch random.IntN(6) {
		case 0:
			h.setAgent(false)
		case 1:
			h.cut = true
		case 2:
			o.crashLeader(random)
		case 3:
			for _, h := range o.hosts {
				h.cut = true
			}
		default:
			h.setAgent(true)
		}

		if err := o.watch(1+random.IntN(5), 0, never); err != nil {
			return err
		}
	}

	return nil
}

// allFaults adds bad versions, drains, and hosts that lose their power or the registry.
func (o observer) allFaults(random *rand.Rand, replicas int) error {
	versions := []string{"v1", "v2", neverReady, exitsLater, exitsAtOnce, unpullable, rejected}

	// A host that is partitioned cannot learn where an operator has moved a service.
	hopeless := func(client *simulatedHost, service string) bool { return client.cut || !o.findable(service) }

	for range 10 {
		h := o.hosts[random.IntN(len(o.hosts))]

		switch random.IntN(11) {
		case 0:
			h.setPower(false)
		case 1:
			h.setAgent(false)
		case 2:
			h.machine.noRegistry = true
		case 3:
			o.crashLeader(random)
		case 4:
			must.Get(o.Nodes().Drain(h.name))
		case 5, 6:
			o.deploy("web", replicas, versions[random.IntN(len(versions))])
		case 7:
			o.deploy("db", 1, versions[random.IntN(len(versions))])
		default:
			h.setPower(true)
		}

		if err := o.watch(1+random.IntN(8), recoveryTime, hopeless); err != nil {
			return err
		}
	}

	return nil
}

// heal ends all faults. The services must then converge, and the database must have its first volume.
func (o observer) heal(replicas int) error {
	for _, h := range o.hosts {
		h.setPower(true)
		h.machine.noRegistry = false
		must.Get(o.Nodes().Uncordon(h.name))
	}

	o.run(6)
	o.deploy("web", replicas, "v3")
	o.deploy("db", 1, "v3")

	if !o.converge("web") || !o.converge("db") {
		return fmt.Errorf("the services do not converge: %+v", o.Services().List())
	}

	o.run(6)

	failed := must.Get(o.Services().Get("web")).Failure != ""
	if failed || o.working("web") != replicas || o.working("web", "v3") != replicas || o.working("db", "v3") != 1 {
		return fmt.Errorf("%v run, but the status is %+v", o.running(), o.Services().List())
	}

	if created := o.hosts[0].machine.created["db-0-data"]; created != 1 {
		return fmt.Errorf("the volume of the database was created %d times", created)
	}

	return nil
}

// events returns the reasons and messages of the events about an object.
func (s *simulation) events(object string) (text string) {
	for _, event := range s.Events().List() {
		if event.Object == object {
			text += event.Reason + ": " + event.Message + "\n"
		}
	}

	return text
}

// deployed returns three machines with web on each, and db on node-1.
func deployed(t *testing.T) *simulation {
	t.Helper()

	s := simulate(3).useMachines()
	s.deploy("db", 1, "v1")
	s.deploy("web", 3, "v1")

	if !s.converge("web") || !s.converge("db") {
		t.Fatalf("got %+v", s.Services().List())
	}

	return s
}

func (s *simulation) nodesOf(service string) (nodes []string) {
	for index := range s.state.Services[service].Indexes(false) {
		nodes = append(nodes, s.state.Services[service].Replicas[index].Node)
	}

	slices.Sort(nodes)

	return nodes
}

func TestUnreachableNode_keepsItsTrafficAcrossALeaderChange(t *testing.T) {
	s := deployed(t)
	s.hosts[0].setAgent(false)
	s.restart()
	s.run(20)

	contains(t, s.request(s.hosts[1], "db"), "true")
	contains(t, s.nodesOf("web"), "[node-2 node-2 node-3]")
	contains(t, must.Get(s.Services().Get("db")).Endpoints, "[]")
	contains(t, s.events("node/node-1"), "NodeDead: no heartbeat for")
	contains(t, s.events("jail/web-2"), "from node-1 to node-2: its node is dead")
}

func TestStaleReport_isNotReadyButKeepsItsTraffic(t *testing.T) {
	for _, stale := range []bool{true, false} {
		s := deployed(t)
		s.edit(s.hosts[0], "db-0", func(db *clusterapi.JailState) {
			db.Status.Ready = false
			db.Status.Stale = stale
		})

		contains(t, must.Get(s.Services().Get("db")).Endpoints, "[]")
		contains(t, len(s.monitor.Network().Services["db"].Replicas) == 1, fmt.Sprint(stale))
	}
}

func TestSurplusCopy_staysUntilItsSuccessorIsReady(t *testing.T) {
	s := deployed(t)
	must.Get(s.Nodes().Cordon("node-3"))
	s.hosts[0].cut = true
	s.run(4)
	s.hosts[1].machine.agentDown = true // it sends heartbeats, but starts nothing
	s.run(2)

	s.hosts[0].cut = false
	s.run(5)
	contains(t, s.running()["web-2"], "node-1")

	s.hosts[1].machine.agentDown = false
	s.run(8)
	contains(t, s.running(), "web-2:node-2]")
	contains(t, s.events("jail/web-2"), "CopyStopped: on node-1")
}

func TestReplica_servesAlthoughItsNodeRejectsTheNextGeneration(t *testing.T) {
	s := simulate(1).useMachines()
	s.deploy("web", 1, "v1")

	for s.working("web") == 0 {
		s.run(1)
	}

	// It is replaced before its node has reported that it is ready.
	s.hosts[0].report.Jails["web-0"] = clusterapi.JailState{}
	s.state.Jails["web-0"].Generation++
	s.edit(s.hosts[0], "web-0", func(web *clusterapi.JailState) {
		web.Generation = s.state.Jails["web-0"].Generation - 1
		web.Status = s.hosts[0].machine.processes["web-0"].status()
	})

	contains(t, len(s.monitor.Network().Services["web"].Replicas), "1")
}

func TestManyUnreachableNodes(t *testing.T) {
	s := deployed(t)
	s.hosts[1].cut = true
	s.run(1)
	s.hosts[2].cut = true

	// Leader changes must not prolong the wait.
	for range 5 {
		s.run(11)
		contains(t, fmt.Sprint(s.nodesOf("web"), s.Isolated()), "[node-1 node-2 node-3] true")
		s.restart()
	}

	if events := s.events("cluster"); strings.Contains(events, clusterapi.MovesResumed) {
		t.Errorf("a new leader has announced the end of the outage:\n%s", events)
	}

	s.run(20)
	contains(t, fmt.Sprint(s.nodesOf("web"), s.Isolated()), "[node-1 node-1 node-1] false")
	contains(t, s.events("cluster"), "MovesSuspended: 2 of 3 nodes are unreachable")

	s.hosts[1].cut = false
	s.hosts[2].cut = false
	s.run(10)

	must.Get(s.Services().Restart("web", "v1", clusterapi.Image{Ref: "v1"}))
	contains(t, s.converge("web"), "true")
	contains(t, s.nodesOf("web"), "[node-1 node-2 node-3]")
}

// keel status reads from the events whether failover is suspended.
func TestManyUnreachableNodes_endsUnderAnotherLeader(t *testing.T) {
	s := deployed(t)
	s.hosts[1].cut = true
	s.hosts[2].cut = true
	s.run(4)
	contains(t, s.events("cluster"), "MovesSuspended")

	s.hosts[1].cut = false
	s.hosts[2].cut = false
	s.restart()
	s.run(20)

	contains(t, s.events("cluster"), "MovesResumed")
}

func TestNodeWithoutRegistry_neitherAttractsNorKeepsJails(t *testing.T) {
	for _, service := range []string{"web", "db"} {
		s := simulate(2).useMachines()
		s.hosts[0].machine.noRegistry = true
		s.deploy(service, 2, "v1")

		contains(t, s.converge(service), "true")
		contains(t, s.nodesOf(service), "[node-2 node-2]")
		contains(t, s.events("jail/"+service+"-0"), "JailCannotStart: on node-1: the registry does not respond")

		must.Do(s.applyJail("app", ""))
		contains(t, s.state.Jails["app"].Node, "node-2")
	}
}

func TestUpdate_avoidsANodeWithoutRegistry(t *testing.T) {
	s := deployed(t)
	s.hosts[1].machine.noRegistry = true
	s.deploy("web", 3, "v2")

	contains(t, s.converge("web"), "true")
	contains(t, s.working("web", "v2"), "3")
}

func TestUpdate_pullsBeforeItTouchesAReplica(t *testing.T) {
	s := deployed(t)
	generation := s.state.Jails["db-0"].Generation

	s.deploy("db", 1, unpullable)
	s.run(30)

	contains(t, s.state.Jails["db-0"].Generation == generation, "true")
	contains(t, len(must.Get(s.Services().Get("db")).Endpoints), "1")
}

func TestBadVersion(t *testing.T) {
	causes := map[string]string{
		neverReady:  "no progress for 15s: ",
		exitsLater:  "its command was restarted",
		exitsAtOnce: "command exited with status 3",
		unpullable:  "the registry does not respond",
		rejected:    "there is no such user",
	}

	for image, cause := range causes {
		t.Run(image, func(t *testing.T) {
			s := deployed(t)
			s.deploy("web", 3, image)
			s.deploy("db", 1, image)

			for second := range 60 {
				if second == 2 {
					s.restart()
				}

				s.run(1)

				if s.working("web", "v1") != 3 {
					t.Fatalf("a good replica was replaced: %v", s.running())
				}

				keepsOld := image == unpullable || image == rejected
				if keepsOld && !s.request(s.hosts[1], "db") {
					t.Fatalf("the database is out of service: %+v", s.Services().List())
				}
			}

			web := must.Get(s.Services().Get("web"))
			contains(t, web.Failure, "revision 2 was rolled back to revision 1: ")
			contains(t, web.Failure, cause)
			contains(t, fmt.Sprint(web.Converged, len(s.running())), "true 4")

			db := must.Get(s.Services().Get("db"))
			contains(t, db.Failure, "revision 2 has halted: ")
			contains(t, db.Failure, cause)
			contains(t, db.Converged, "false")

			contains(t, must.Get(s.Services().Undo("web", 0)), "false")
			contains(t, must.Get(s.Services().Undo("db", 0)), "true")
			contains(t, fmt.Sprint(s.converge("db"), s.working("db", "v1")), "true 1")
		})
	}
}

func TestHistory_isBoundedAndKeepsTheLastGoodRevision(t *testing.T) {
	s := deployed(t)
	for version := range 30 {
		s.deploy("web", 3, fmt.Sprint("untried-", version))
	}

	s.restart()

	history := must.Get(s.Services().History("web"))
	contains(t, fmt.Sprint(len(history), history[0].Number, history[0].State), "11 1Complete")
	contains(t, second(s.Services().Undo("web", 2)), "no such revision")

	must.Get(s.Services().Delete("web"))
	s.run(20)

	for key := range s.disk {
		if strings.Contains(key, "/web") {
			t.Errorf("%s is left", key)
		}
	}
}

func TestEvents_areBounded(t *testing.T) {
	s := simulate(0)
	for i := range 3 * state.MaxEvents {
		s.Events().Record("cluster", "Test", "%d", i)
	}

	s.reconcile()
	s.restart()

	events := s.Events().List()
	contains(t, fmt.Sprint(len(events), " ", events[0].Message), "1000 2000")
}

func TestNewKey(t *testing.T) {
	s := deployed(t)
	host := s.hosts[0]

	join := func(secret, forNode string) error {
		token := clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour, Node: forNode}
		must.Do(s.Identities().AddToken(secret, "", token, s.clock))

		key := bytes.Repeat([]byte{7}, 32)
		_, _, err := s.Join(clusterapi.JoinRequest{Secret: secret, Name: host.name, PublicKey: key, NodeInfo: clusterapi.NodeInfo{Address: host.heartbeat.Address}}, s.clock)

		return err
	}

	must.Get(s.Revoke(host.name))
	s.run(1)
	contains(t, fmt.Sprint(len(s.hosts[1].network.Routes), s.hosts[1].network.Services["db"].Replicas), "2 []")

	contains(t, join("plain", ""), "keel cluster token --node node-1")
	contains(t, join("other", "node-2"), "the token is for node node-2")
	contains(t, second(s.Nodes().Remove(host.name, false)), "has the volumes db-0-data")

	// The host was installed again, too.
	clear(host.machine.volumes)
	clear(host.machine.processes)
	must.Do(join("own", host.name))
	s.run(20)
	contains(t, must.Get(s.Services().Get("db")).Message, "a volume is missing")
	contains(t, fmt.Sprint(s.working("db"), s.Volumes().Lost("db-0-data", host.name)), "0 true")

	must.Get(s.Volumes().PromoteEmpty("db-0-data"))
	contains(t, s.converge("db"), "true")
}

func TestLyingNode_getsNoSecrets(t *testing.T) {
	tests := map[string]func(*simulation){
		"without a restore": func(*simulation) {},
		"after it has followed the restored store": func(s *simulation) {
			s.restore(s.disk)
			s.run(3)
		},
		"while it is drained": func(s *simulation) {
			must.Get(s.Nodes().Drain("node-1"))
			s.reconcile()
			s.restore(s.disk)
		},
	}

	for name, prepare := range tests {
		t.Run(name, func(t *testing.T) {
			s := simulate(2)
			prepare(s)

			liar := s.hosts[0]
			liar.heartbeat.Store = clusterapi.Position{Term: "invented", Revision: 1}
			liar.report.Jails = map[string]clusterapi.JailState{"web-0": {Generation: 1}, "app": {Generation: 1}}
			liar.report.Ingress = clusterapi.IngressReport{ACME: true, States: map[string]clusterapi.IngressState{"site": {}}}
			s.beat(liar, false)
			s.beat(s.hosts[1], false)
			s.reconcile()

			must.Get(s.Services().Apply(serviceDoc("web", 1, "v1")))
			must.Get(s.Ingresses().Apply(ingressDoc("site", "example.com", "")))
			must.Do(s.applyJail("app", ""))
			s.reconcile()

			node := s.state.Nodes[liar.name]
			contains(t, fmt.Sprint(node.Status, len(node.Jails), len(node.Ingresses)), "AwaitingApproval0 0")
		})
	}
}
