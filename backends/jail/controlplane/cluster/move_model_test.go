package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/cases"
	"github.com/tlspu/keel/test/support/must"
)

// A moveSimulation adds the content of volumes and the steps of moves to the machines. Its machines ignore
// fences when they start a jail, so the control plane alone has to keep the writers apart.
type moveSimulation struct {
	*simulation

	movers       map[string]*mover // by host
	acknowledged map[string]int    // the rows of each volume, as an observer has counted them
	violation    error
}

// A mover is the part of a host that deals with moves.
type mover struct {
	*simulatedHost

	rows   map[string]int    // in its copy of each volume
	fences map[string]string // the move, by volume
	full   bool
	states map[string]clusterapi.TransferState // lost with its agent

	// superseded has the replicas that were recovered elsewhere while it was lost.
	superseded map[string]bool
}

func withMoves(s *simulation) *moveSimulation {
	m := &moveSimulation{simulation: s.useMachines(), movers: map[string]*mover{}, acknowledged: map[string]int{}}

	for _, h := range s.hosts {
		m.movers[h.name] = &mover{
			simulatedHost: h,
			rows:          map[string]int{},
			fences:        map[string]string{},
			superseded:    map[string]bool{},
		}
	}

	return m
}

// deployDatabase gives each replica two volumes.
func (s *moveSimulation) deployDatabase(replicas int, version string) {
	doc, image := serviceDoc("db", replicas, version)
	doc.Spec.Template.Volumes = append(doc.Spec.Template.Volumes, apijail.Volume{Name: "log", MountPath: "/log"})

	must.Get(s.Services().Apply(doc, image))
	s.commit(s.Journal().TakeWrites())
}

func volumesOfReplica(name string) []string { return []string{name + "-data", name + "-log"} }

func (s *moveSimulation) run(seconds int) {
	for range seconds {
		s.reconcile()

		for _, h := range s.hosts {
			s.beat(h, false)
			s.work(s.movers[h.name])
		}

		s.observe()
	}
}

func (s *moveSimulation) work(m *mover) {
	if m.machine.agentDown {
		m.sync()
		return
	}

	states := map[string]clusterapi.TransferState{}
	for id, transfer := range m.received.Transfers {
		states[id] = s.perform(m, id, transfer)
	}

	m.states = states
	m.sync()
	m.report.Transfers = states
}

func (s *moveSimulation) perform(m *mover, id string, transfer clusterapi.Transfer) clusterapi.TransferState {
	if earlier := m.states[id]; earlier.Step == transfer.Step && (earlier.Done || earlier.Error != "") {
		return earlier
	}

	result := clusterapi.TransferState{Step: transfer.Step, Done: transfer.Step != clusterapi.Send}

	for _, volume := range transfer.Volumes {
		isFenced := m.fences[volume] == id

		switch {
		case transfer.Step == clusterapi.Receive:
			return s.receive(m, id, transfer)
		case transfer.Step == clusterapi.Finish && m.uses(volume):
			result.Done = false
		case transfer.Step == clusterapi.Finish:
			m.fences[volume] = id
		case transfer.Step == clusterapi.Keep && isFenced:
			delete(m.fences, volume)
		case transfer.Step == clusterapi.Discard && isFenced:
			delete(m.fences, volume)
			delete(m.rows, volume)
			delete(m.machine.volumes, volume)
		}
	}

	return result
}

func (m *mover) uses(volume string) bool {
	return m.machine.processes[volume[:strings.LastIndex(volume, "-")]] != nil
}

// receive completes one volume a second.
func (s *moveSimulation) receive(m *mover, id string, transfer clusterapi.Transfer) clusterapi.TransferState {
	source := s.movers[transfer.Peer.Name]
	result := clusterapi.TransferState{Step: clusterapi.Receive}

	missing := slices.IndexFunc(transfer.Volumes, func(volume string) bool { return m.fences[volume] != id })
	permission := source.received.Transfers[id]
	isConnected := permission.Peer.Name == m.name && !source.machine.agentDown

	switch {
	case missing < 0:
		result.CaughtUp = true
		result.Done = true
	case m.full || m.machine.volumes[transfer.Volumes[missing]]:
		result.Error = "the volume cannot be created"
	case !isConnected && m.states[id].CaughtUp:
		result.Error = "the transfer has broken off"
	case isConnected:
		result.CaughtUp = true

		if volume := transfer.Volumes[missing]; source.fences[volume] == id {
			m.fences[volume] = id
			m.rows[volume] = source.rows[volume]
			m.machine.volumes[volume] = true
		}
	}

	return result
}

// observe lets each replica that works write a row, wherever it runs and whoever can reach it.
func (s *moveSimulation) observe() {
	writers := map[string]string{}

	for _, h := range s.movers {
		for name, p := range h.machine.processes {
			if h.superseded[name] && !s.isReachable(h.simulatedHost) {
				continue
			}

			if other := writers[name]; other != "" {
				s.violate("%s is on %s and on %s", name, other, h.name)
			}

			writers[name] = h.name

			if p.works() {
				s.write(h, name)
			}
		}
	}
}

func (s *moveSimulation) write(m *mover, replica string) {
	for _, volume := range volumesOfReplica(replica) {
		switch {
		case m.machine.created[volume] > 1:
			s.violate("%s has started empty on %s", replica, m.name)
		case m.fences[volume] != "":
			s.violate("%s uses a fenced copy on %s", replica, m.name)
		case !m.machine.volumes[volume] || m.rows[volume] != s.acknowledged[volume]:
			s.violate("%s has %d of %d rows on %s", volume, m.rows[volume], s.acknowledged[volume], m.name)
		}

		m.rows[volume]++
		s.acknowledged[volume]++
	}
}

func (s *moveSimulation) violate(format string, args ...any) {
	if s.violation == nil {
		s.violation = fmt.Errorf(format, args...)
	}
}

// copies returns the hosts that have a volume.
func (s *moveSimulation) copies(volume string) (hosts string) {
	for _, h := range s.hosts {
		if h.machine.volumes[volume] {
			hosts += h.name
		}
	}

	return hosts
}

// TestSoakModel_moves checks that no replica ever has two writers, an old copy or an empty one, and that each
// move ends with one copy.
func TestSoakModel_moves(t *testing.T) {
	results := map[string]int{}

	forEachHistory(t, 100, func(plain *simulation, random *rand.Rand) error {
		s := withMoves(plain)
		s.deployDatabase(2, "v1")
		s.run(6)

		for range 60 {
			s.disturb(random)
			s.run(random.IntN(3))
		}

		err := s.settle()

		for _, event := range s.Events().List() {
			results[event.Reason]++
		}

		return err
	})

	moved := results[clusterapi.VolumeMoved]
	failed := results[clusterapi.VolumeMoveFailed]

	if t.Logf("%d volumes have moved, and %d have stayed", moved, failed); moved == 0 || failed == 0 {
		t.Error("the histories must have both")
	}
}

// TestSoakModel_movesAndRecoveries adds lost nodes to the histories of TestSoakModel_moves. Their old copies may
// run on, but only where no client reaches them.
func TestSoakModel_movesAndRecoveries(t *testing.T) {
	recovered := 0

	forEachHistory(t, 100, func(plain *simulation, random *rand.Rand) error {
		s := withMoves(plain)
		s.deployDatabase(2, "v1")
		s.run(6)

		for range 60 {
			s.disturb(random)

			if random.IntN(2) == 0 && s.recoverReplica(fmt.Sprint("db-", random.IntN(2))) {
				recovered++
			}

			s.run(random.IntN(4))
		}

		return s.heal()
	})

	if recovered < cases.Count(20) {
		t.Errorf("only %d replicas were recovered", recovered)
	}
}

// recoverReplica declares all dead nodes lost, and reports whether a replica was then recovered from a backup.
func (s *moveSimulation) recoverReplica(name string) bool {
	for _, h := range s.hosts {
		_, _ = s.Nodes().DeclareLost(h.name) // only a dead one can be
	}

	must.Get(s.Secrets().Apply(secretDoc("backups", map[string]string{apijail.PasswordKey: "hunter2"})))

	plan, err := s.beginRecovery(RecoveryRequest{Volume: name + "-data", Secret: "backups"})
	if err != nil {
		return false
	}

	destination := s.movers[plan.Node]

	for _, source := range plan.Sources {
		delete(destination.fences, source.Volume)

		s.acknowledged[source.Volume] /= 2
		destination.rows[source.Volume] = s.acknowledged[source.Volume]
	}

	must.Get(s.Recoveries().Complete(plan))
	s.commit(s.Journal().TakeWrites())

	s.movers[plan.From].superseded[name] = true
	delete(destination.superseded, name)

	return true
}

func (s *moveSimulation) disturb(random *rand.Rand) {
	h := s.movers[s.hosts[random.IntN(len(s.hosts))].name]
	volume := fmt.Sprintf("db-%d-data", random.IntN(2))

	switch random.IntN(28) {
	case 0, 1, 2, 3, 4:
		_, _ = s.Moves().Begin(volume, clusterapi.MoveRequest{To: h.name})
	case 5:
		_, _ = s.Moves().Cancel(volume)
	case 6, 7, 8: // killed in the middle of a commit
		s.Tick(time.Second)
		writes := s.Journal().TakeWrites()
		s.commit(writes[:random.IntN(len(writes)+1)])
		s.restart()
	case 9:
		h.cut = true
	case 10:
		h.states = nil
		h.setPower(false)
	case 11: // an agent that restarts at once
		h.states = nil
		h.report.Transfers = nil
	case 12: // one that sends heartbeats, but is stuck otherwise
		h.machine.agentDown = true
	case 13:
		h.full = true
	case 14:
		s.deployDatabase(1+random.IntN(2), fmt.Sprint("v", random.IntN(2)))
	case 15:
		s.beat(h.simulatedHost, true)
	case 16:
		if h.delayed != nil {
			_, _ = s.Heartbeats().Receive(h.name, *h.delayed)
		}
	default:
		h.setPower(true)
		h.full = false
	}
}

// heal ends all faults, and checks that the service recovers.
func (s *moveSimulation) heal() error {
	for _, h := range s.movers {
		h.setPower(true)
		h.full = false
	}

	s.deployDatabase(2, "v2")
	s.run(40)

	if s.violation != nil {
		return s.violation
	}

	for _, move := range s.state.Moves {
		if !move.Ended() {
			return fmt.Errorf("a move has not ended: %+v", move)
		}
	}

	if s.working("db", "v2") != 2 {
		return fmt.Errorf("the service has not recovered: %+v", must.Get(s.Services().Get("db")))
	}

	return nil
}

// settle is heal, after which each volume must have one copy.
func (s *moveSimulation) settle() error {
	if err := s.heal(); err != nil {
		return err
	}

	for volume, node := range s.state.Volumes.Recorded {
		if s.copies(volume) != node || len(s.movers[node].fences) > 0 {
			return fmt.Errorf("%s is on %s, want %s without fences", volume, s.copies(volume), node)
		}
	}

	return nil
}

// moveUntil begins to move the only replica from node-1 to node-2, and runs until the move is in a phase.
func moveUntil(t *testing.T, phase clusterapi.MovePhase) *moveSimulation {
	t.Helper()

	s := withMoves(simulate(3))
	s.deployDatabase(1, "v1")
	s.run(8)

	if move := must.Get(s.Moves().Begin("db-0-data", clusterapi.MoveRequest{To: "node-2"})); move.From != "node-1" || len(move.Volumes) != 2 {
		t.Fatalf("%+v", move)
	}

	s.runUntil(t, phase)

	return s
}

func (s *moveSimulation) status() clusterapi.Move { return must.Get(s.Moves().Get("db-0-data")) }

func (s *moveSimulation) runUntil(t *testing.T, phase clusterapi.MovePhase) {
	t.Helper()

	for second := 0; s.status().Phase != phase; second++ {
		if s.run(1); second > 40 || s.violation != nil {
			t.Fatalf("waiting for %s: %v, %+v", phase, s.violation, s.status())
		}
	}
}

func TestMove_doesNotTakeTheWordOfTheTarget(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveCopying)
	s.run(2)

	s.hosts[0].machine.agentDown = true
	lie := clusterapi.TransferState{Step: clusterapi.Receive, CaughtUp: true, Done: true}
	s.movers["node-2"].states = map[string]clusterapi.TransferState{s.status().ID: lie}

	s.runUntil(t, clusterapi.MoveReverting)
}

func TestMove_keepsTheOldCopyUntilTheJailIsReady(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveStarting)

	for range 20 {
		s.hosts[1].machine.processes["db-0"].age = -1
		s.run(1)
	}

	if _, err := s.Moves().Cancel("db-0-data"); err == nil || s.copies("db-0-data") != "node-1node-2" {
		t.Fatalf("cancel: %v; copies: %s", err, s.copies("db-0-data"))
	}

	s.hosts[1].setPower(false)
	s.run(20)

	if s.working("db") != 0 {
		t.Fatal("the old copy is used without a request")
	}

	must.Get(s.Nodes().Remove("node-2", true))
	clear(s.hosts[1].machine.processes)
	s.runUntil(t, clusterapi.MoveFailed)
	s.run(5)

	if s.violation != nil || s.working("db") != 1 {
		t.Errorf("after the removal of the target: %v, running %v", s.violation, s.running())
	}
}

func TestMove_keepsTheNewCopyIfTheSourceHasLostItsOwn(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveStopping)

	for s.copies("db-0-log") != "node-1node-2" {
		s.run(1)
	}

	s.hosts[0].setPower(false)
	must.Get(s.Moves().Cancel("db-0-data"))
	s.run(10)

	clear(s.hosts[0].machine.volumes)
	s.hosts[0].setPower(true)
	s.runUntil(t, clusterapi.MoveFailed)

	if s.copies("db-0-log") != "node-2" {
		t.Errorf("the copies are on %q", s.copies("db-0-log"))
	}
}

func TestMove_stopsNothingIfTheTargetLacksTheImage(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveCopying)
	s.hosts[1].machine.noRegistry = true
	before := s.hosts[0].machine.processes["db-0"]

	s.runUntil(t, clusterapi.MoveFailed)

	if s.hosts[0].machine.processes["db-0"] != before || !strings.Contains(s.status().Failure, "cannot pull") {
		t.Errorf("%+v", s.status())
	}
}

func TestMove_letsAnUpdateWait(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveCopying)
	s.deployDatabase(1, "v2")
	s.runUntil(t, clusterapi.MoveDone)
	s.run(10)

	if s.working("db", "v2") != 1 {
		t.Errorf("%+v", must.Get(s.Services().Get("db")))
	}
}

func TestMove_isListed(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveStopping)

	if all := s.Moves().List(); len(all) != 1 || all[0].ID != s.status().ID {
		t.Errorf("%+v", all)
	}
}

func TestMove_isForgottenByARestoredStore(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveStopping)
	s.restore(maps.Clone(s.disk))

	if len(s.state.Moves) > 0 {
		t.Error(state.SortedKeys(s.state.Moves))
	}
}

func TestMove_beginsBeforeANewVolumeIsListed(t *testing.T) {
	s := withMoves(simulate(3))
	s.deployDatabase(1, "v1")
	s.run(8)

	s.hosts[0].report.Volumes = nil
	s.beat(s.hosts[0], false)
	s.reconcile()

	must.Get(s.Moves().Begin("db-0-data", clusterapi.MoveRequest{To: "node-2"}))
	s.runUntil(t, clusterapi.MoveDone)
}

func TestMove_refusals(t *testing.T) {
	for want, prepare := range map[string]func(*moveSimulation){
		"node node-1 is Dead":        func(s *moveSimulation) { s.hosts[0].cut = true },
		"does not fit: Dead":         func(s *moveSimulation) { s.hosts[1].cut = true },
		"insufficient memory":        func(s *moveSimulation) { s.hosts[1].report.Capacity.Memory = 1 },
		"wrong platform":             func(s *moveSimulation) { s.hosts[1].report.Platform = "freebsd/amd64" },
		"already has another volume": func(s *moveSimulation) { s.hosts[1].machine.volumes["db-0-log"] = true },
		"is being changed":           func(s *moveSimulation) { s.deployDatabase(1, neverReady) },
		"does not have volume": func(s *moveSimulation) {
			clear(s.hosts[0].machine.volumes)
			clear(s.hosts[0].machine.processes)
		},
	} {
		s := withMoves(simulate(3))
		s.deployDatabase(1, "v1")
		s.run(8)
		prepare(s)
		s.run(8)

		if _, err := s.Moves().Begin("db-0-data", clusterapi.MoveRequest{To: "node-2"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestMove_isPossibleAgainAfterItsSourceWasLost(t *testing.T) {
	s := moveUntil(t, clusterapi.MoveCopying)
	s.hosts[0].setPower(false)
	s.runUntil(t, clusterapi.MoveReverting)

	must.Get(s.Nodes().DeclareLost("node-1"))
	s.run(5)

	volumes := volumesOfReplica("db-0")
	for _, volume := range volumes {
		s.hosts[2].machine.volumes[volume] = true
	}

	s.state.Relocate(state.Relocation{Node: "node-3", Volumes: volumes})
	s.run(5)

	if _, err := s.Moves().Begin("db-0-data", clusterapi.MoveRequest{To: "node-2"}); err != nil {
		t.Error(err)
	}
}
