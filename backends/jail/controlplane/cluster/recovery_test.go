package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/cases"
	"github.com/tlspu/keel/test/support/must"
)

func backedUp(spec *apijail.Spec) {
	for i := range spec.Volumes {
		spec.Volumes[i].Backup = apijail.Backup{Secret: "backups", Every: "1h"}
	}
}

// deployData runs the service db, and the jails reader and writer, which share one of their two volumes.
func (s *simulation) deployData() *simulation {
	values := map[string]string{apijail.RepositoryKey: "rest:http://backups", apijail.PasswordKey: "hunter2"}
	must.Get(s.Secrets().Apply(secretDoc("backups", values)))

	must.Do(s.applyService("db", 1, "v1", backedUp))
	must.Do(s.applyJail("writer", "", sharing("", "files", "index"), backedUp))
	must.Do(s.applyJail("reader", "", sharing("", "files")))
	s.converge("db")

	return s
}

// lose partitions a host from the control plane, while its jails keep running, and declares it lost.
func (s *simulation) lose(h *simulatedHost) {
	h.cut = true
	s.run(6)

	must.Get(s.Nodes().DeclareLost(h.name))
	s.run(3)
}

func (s *simulation) hostNamed(name string) *simulatedHost {
	return s.hosts[slices.IndexFunc(s.hosts, func(h *simulatedHost) bool { return h.name == name })]
}

// beginRecovery has the destination restore the volumes.
func (s *simulation) beginRecovery(request RecoveryRequest) (RecoveryPlan, error) {
	plan, err := s.Recoveries().Plan(request)
	if err != nil {
		return plan, err
	}

	for _, source := range plan.Sources {
		s.hostNamed(plan.Node).machine.volumes[source.Volume] = true
	}

	return plan, nil
}

func (s *simulation) recover(request RecoveryRequest) error {
	plan, err := s.beginRecovery(request)
	if err != nil {
		return err
	}

	return second(s.Recoveries().Complete(plan))
}

// isReachable reports whether a client has a route to a host. The clients on a lost host do not count.
func (s *simulation) isReachable(server *simulatedHost) bool {
	return slices.ContainsFunc(s.hosts, func(client *simulatedHost) bool {
		hasRoute := client == server || client.network.Routes[server.subnet].IsValid()

		return hasRoute && !s.state.Nodes[client.name].Lost
	})
}

// checkOneWriter fails if clients can reach two copies of a volume in use.
func (s *simulation) checkOneWriter() error {
	volumesOf := map[string][]string{"db-0": {"db-0-data"}, "writer": {"files", "index"}, "reader": {"files"}}
	writers := map[string]string{}

	for _, server := range s.hosts {
		for jail, running := range server.machine.processes {
			if !s.isReachable(server) || !running.works() {
				continue
			}

			for _, volume := range volumesOf[jail] {
				if other := writers[volume]; other != "" && other != server.name {
					return fmt.Errorf("volume %s can be written on %s and on %s", volume, other, server.name)
				}

				writers[volume] = server.name
			}
		}
	}

	return nil
}

// checkNoEmptyStart fails if a volume was created empty a second time.
func (s *simulation) checkNoEmptyStart() error {
	for volume, count := range s.hosts[0].machine.created {
		if count > 1 {
			return fmt.Errorf("volume %s has started empty again", volume)
		}
	}

	return nil
}

// A dataHistory is a sequence of faults, and of operators who act at any moment.
type dataHistory struct {
	*simulation

	random    *rand.Rand
	underWay  []RecoveryPlan
	recovered int
}

func (d *dataHistory) act() {
	h := d.hosts[d.random.IntN(len(d.hosts))]
	volume := []string{"db-0-data", "files", "index"}[d.random.IntN(3)]

	switch d.random.IntN(12) {
	case 0:
		h.cut = true
	case 1:
		h.setPower(false)
	case 2, 3:
		h.setPower(true)
	case 4, 5, 6:
		for _, h := range d.hosts {
			_, _ = d.Nodes().DeclareLost(h.name) // only a dead one can be
		}
	case 7, 8:
		if plan, err := d.beginRecovery(RecoveryRequest{Volume: volume}); err == nil {
			d.underWay = append(d.underWay, plan)
		}
	case 9, 10:
		d.completeRecoveries()
	default:
		d.completeRecoveries()
		d.crashLeader(d.random)
	}
}

func (d *dataHistory) completeRecoveries() {
	for _, plan := range d.underWay {
		if _, err := d.Recoveries().Complete(plan); err == nil {
			d.recovered++
		}
	}

	d.underWay = nil
}

func (d *dataHistory) watch(seconds int) error {
	for range seconds {
		d.run(1)

		if err := d.checkOneWriter(); err != nil {
			return err
		}
	}

	return d.checkNoEmptyStart()
}

// TestSoakData checks that a volume never has two writers that can be reached, and never starts empty again.
func TestSoakData(t *testing.T) {
	recovered := 0

	forEachHistory(t, 300, func(s *simulation, random *rand.Rand) error {
		d := &dataHistory{simulation: s.useMachines().deployData(), random: random}
		defer func() { recovered += d.recovered }()

		for range 50 {
			d.act()

			if err := d.watch(random.IntN(5)); err != nil {
				return err
			}
		}

		for _, h := range s.hosts {
			h.setPower(true)
		}

		if err := d.watch(30); err != nil {
			return err
		}

		for _, node := range s.Nodes().List() {
			if node.Lost {
				return fmt.Errorf("node %s stays lost", node.Name)
			}
		}

		if !s.request(s.hosts[0], "db") {
			return fmt.Errorf("db does not work in the end: %+v", s.Services().List())
		}

		if running := s.running(); running["writer"] == "" || running["writer"] != running["reader"] {
			return fmt.Errorf("the jails are not together in the end: %v", running)
		}

		return nil
	})

	if recovered < cases.Count(100) {
		t.Errorf("only %d recoveries were completed", recovered)
	}
}

func withData() *simulation { return simulate(3).useMachines().deployData() }

func TestRecovery_needsALostNodeThatNobodyReaches(t *testing.T) {
	s := withData()
	request := RecoveryRequest{Volume: "db-0-data"}
	home := s.hostOf("db-0")
	peer := s.hosts[slices.IndexFunc(s.hosts, func(h *simulatedHost) bool { return h != home })]

	contains(t, s.recover(request), "which is Alive")
	contains(t, second(s.Nodes().DeclareLost(home.name)), "only a Dead node can be declared lost")

	home.cut = true
	s.run(6)
	contains(t, s.recover(request), "run keel cluster declare-lost "+home.name)

	peer.cut = true
	must.Get(s.Nodes().DeclareLost(home.name))
	s.run(2)
	contains(t, s.recover(request), "node "+peer.name+" has not yet removed its route")

	s.run(6)
	contains(t, s.recover(request), "node "+peer.name+" is Dead, and may still send traffic")

	peer.cut = false
	s.run(8)
	contains(t, s.recover(request), "<nil>")
	contains(t, s.converge("db"), "true")
}

func TestLostNode_isOnlyReachedAgainOnceItsCopyHasStopped(t *testing.T) {
	s := withData()
	old := s.hostOf("db-0")

	s.lose(old)
	must.Do(s.recover(RecoveryRequest{Volume: "db-0-data"}))
	s.converge("db")
	s.restart()

	old.cut = false
	old.machine.agentDown = true // its heartbeats arrive, but its jails do not change
	s.run(20)
	contains(t, must.Get(s.Nodes().Get(old.name)).Lost, "true")
	contains(t, s.checkOneWriter(), "<nil>")

	old.machine.agentDown = false
	s.run(4)
	contains(t, must.Get(s.Nodes().Get(old.name)).Status, "Alive")
	contains(t, old.machine.processes["db-0"] == nil, "true")
	contains(t, old.machine.volumes["db-0-data"], "true")
}

func TestLostNode_thatReturnsDuringARecoveryKeepsItsJail(t *testing.T) {
	s := withData()
	old := s.hostOf("db-0")

	s.lose(old)
	contains(t, s.request(s.hosts[0], "db") && s.request(s.hosts[1], "db"), "false")

	plan := must.Get(s.beginRecovery(RecoveryRequest{Volume: "db-0-data"}))

	old.cut = false
	s.run(4)
	contains(t, second(s.Recoveries().Complete(plan)), "has returned, so its own volumes remain in use")
	contains(t, s.converge("db"), "true")
	contains(t, s.running()["db-0"], old.name)
}

func TestRecovery_discardsOnlyWhatIsNamed(t *testing.T) {
	s := withData()
	directory := func(spec *apijail.Spec) {
		spec.Volumes = append(spec.Volumes, apijail.Volume{Name: "media", HostPath: "/srv/media"})
	}

	must.Do(s.applyJail("indexer", s.hostOf("reader").name, sharing("", "files", "cache"), directory))
	s.run(4)
	s.lose(s.hostOf("reader"))

	for _, tt := range []struct{ startEmpty, want string }{
		{"", "volume media is the directory /srv/media of the lost host"},
		{"media", "discard its data with --start-empty cache"},
		{"media cache db-0-dat", "volume db-0-dat was not lost with files"},
		{"media cache", "<nil>"},
	} {
		contains(t, s.recover(RecoveryRequest{Volume: "files", StartEmpty: strings.Fields(tt.startEmpty)}), tt.want)
	}

	s.run(4)
	contains(t, s.state.Ready(s.state.Jails["indexer"]), "true")
	contains(t, s.hosts[0].machine.created, "cache:2 db-0-data:1 files:1 index:1")
}

func TestRecovery_sendsTheSecretOnlyToANodeThatFits(t *testing.T) {
	s := withData()
	home := s.hostOf("db-0")

	s.label(home.name, "zone", "private")
	must.Do(s.applyService("db", 1, "v1", backedUp, selecting("zone", "private")))
	s.converge("db")
	s.lose(home)

	request := RecoveryRequest{Volume: "db-0-data"}
	contains(t, s.recover(request), "nodeSelector does not match (2)")

	_, _, err := s.Recoveries().Locate(request)
	contains(t, err, "nodeSelector does not match (2)")
}

func TestRecovery_doesNotSpreadAHaltedUpdate(t *testing.T) {
	s := withData()
	must.Do(s.applyService("db", 2, "v1", backedUp))
	s.converge("db")

	must.Do(s.applyService("db", 2, exitsAtOnce, backedUp))
	s.run(30)

	spared := "db-0"
	if s.state.Jails[spared].Image.Ref != "v1" {
		spared = "db-1"
	}

	s.lose(s.hostOf(spared))
	must.Do(s.recover(RecoveryRequest{Volume: spared + "-data"}))
	s.run(10)
	contains(t, s.state.Jails[spared].Image.Ref, "v1")
	contains(t, s.state.Ready(s.state.Jails[spared]), "true")
}

// takeUpdateBack makes the host of a jail report that it has returned to the previous version.
func (s *simulation) takeUpdateBack(jail string) {
	s.hostOf(jail).machine.processes[jail].failedUpdate = "the update was rolled back"
	s.run(3)
}

func TestRecovery_doesNotStartAVersionThatWasRolledBack(t *testing.T) {
	s := withData()
	request := RecoveryRequest{Volume: "files"}

	home := s.hostOf("writer")

	s.takeUpdateBack("writer")
	s.lose(home)
	contains(t, s.recover(request), "the last update of jail writer was rolled back")

	// The lost node cannot tell a new leader.
	s.restart()
	s.run(4)
	contains(t, s.recover(request), "the last update of jail writer was rolled back")

	must.Do(s.Jails().Delete("writer", ""))
	s.run(3)

	node := s.otherHosts(home)[0].name
	for _, volume := range []string{"files", "index"} {
		contains(t, s.recover(RecoveryRequest{Volume: volume, Secret: "backups", Node: node}), "<nil>")
	}

	must.Do(s.applyJail("writer", "", sharing("", "files", "index"), backedUp))
	s.run(4)
	contains(t, s.running()["writer"], node)
	contains(t, s.checkNoEmptyStart(), "<nil>")
}

func TestRecovery_ofAReplicaThatHasTakenItsUpdateBack(t *testing.T) {
	s := withData()
	request := RecoveryRequest{Volume: "db-0-data"}

	must.Do(s.applyService("db", 1, neverReady, backedUp))
	s.run(6)
	contains(t, s.hostOf("db-0").machine.processes["db-0"].image, neverReady)

	s.takeUpdateBack("db-0")
	s.lose(s.hostOf("db-0"))
	contains(t, s.recover(request), "the last update of jail db-0 was rolled back")

	must.Do(s.applyService("db", 1, "v1", backedUp))
	s.run(3)
	contains(t, s.recover(request), "<nil>")

	for range 10 {
		s.run(1)

		if jail := s.state.Jails["db-0"]; jail.Node != "" {
			contains(t, jail.Image.Ref, "v1")
		}
	}

	contains(t, s.converge("db"), "true")
}

func TestRecovery_onANodeThatWasInstalledAgain(t *testing.T) {
	s := withData()
	home := s.hostOf("db-0")

	contains(t, must.Get(s.Volumes().Get("db-0-data")).Missing, "false")

	s.reinstall(home)
	contains(t, must.Get(s.Volumes().Get("db-0-data")).Missing, "true")

	contains(t, s.recover(RecoveryRequest{Volume: "db-0-data"}), "<nil>")
	contains(t, s.converge("db"), "true")
	contains(t, must.Get(s.Volumes().Get("db-0-data")).Missing, "false")
	contains(t, s.running()["db-0"], home.name)
	contains(t, s.checkNoEmptyStart(), "<nil>")
}

func TestRecovery_inANewCluster(t *testing.T) {
	s := withData()

	for _, tt := range []struct {
		request RecoveryRequest
		want    string
	}{
		{RecoveryRequest{Volume: "old"}, "choose its node with --node"},
		{RecoveryRequest{Volume: "old", Node: "node-2"}, "name the Secret of its repository with --secret"},
		{RecoveryRequest{Volume: "old", Node: "node-2", Secret: "other"}, "other"},
		{RecoveryRequest{Volume: "old", Node: "node-2", Secret: "backups"}, "<nil>"},
	} {
		contains(t, s.recover(tt.request), tt.want)
	}

	must.Do(s.applyJail("app", "", sharing("", "old")))
	s.run(4)
	contains(t, s.running()["app"], "node-2")
	contains(t, s.hosts[0].machine.created["old"], "0")
}

func TestLostNode_discardsItsStandaloneJails(t *testing.T) {
	s := withData()
	must.Do(s.applyJail("stateless", ""))
	s.run(3)

	old := s.hostOf("stateless")
	must.Do(s.applyJail("pinned", old.name))
	s.lose(old)

	must.Do(s.Jails().Delete("pinned", ""))
	s.run(3)
	contains(t, s.state.Ready(s.state.Jails["stateless"]), "true")
	contains(t, s.state.Jails["pinned"] == nil, "true")
}

func TestRecovery_needsNoNodeIfThereIsOnlyOne(t *testing.T) {
	for nodes, want := range map[int]string{1: "node-1<nil>", 2: "with --node"} {
		s := simulate(nodes)

		node, _, err := s.Recoveries().Locate(RecoveryRequest{Volume: jailapi.AllVolumes, Secret: "from-env", Values: apijail.SecretData{}})
		contains(t, fmt.Sprint(node, err), want)
		contains(t, fmt.Sprint(s.Volumes().LocateImport("new", "")), want)
	}
}
