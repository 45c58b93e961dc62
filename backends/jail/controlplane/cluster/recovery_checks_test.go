package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
)

// otherHosts returns all hosts but one.
func (s *simulation) otherHosts(except *simulatedHost) []*simulatedHost {
	return slices.DeleteFunc(slices.Clone(s.hosts), func(h *simulatedHost) bool { return h == except })
}

// reinstall makes a host lose its volumes and its jails.
func (s *simulation) reinstall(h *simulatedHost) {
	clear(h.machine.volumes)
	clear(h.machine.processes)
	s.run(4)
}

func TestRecovery_isCheckedAgainBeforeItCompletes(t *testing.T) {
	for _, tt := range []struct {
		name      string
		meanwhile func(s *simulation, bystander *simulatedHost)
		want      string
	}{
		{
			name:      "a node becomes unreachable",
			meanwhile: func(_ *simulation, bystander *simulatedHost) { bystander.cut = true },
			want:      "may still send traffic",
		},
		{
			name:      "a volume is no longer needed",
			meanwhile: func(s *simulation, _ *simulatedHost) { must.Do(s.Jails().Delete("writer", "")) },
			want:      "have changed meanwhile",
		},
		{
			name: "the volumes have been on another node",
			meanwhile: func(s *simulation, bystander *simulatedHost) {
				must.Do(s.recover(RecoveryRequest{Volume: "files", Node: bystander.name}))
				s.run(4)
				s.lose(bystander)
			},
			want: "have changed meanwhile",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := withData()
			home := s.hostOf("writer")
			others := s.otherHosts(home)

			s.lose(home)
			plan := must.Get(s.beginRecovery(RecoveryRequest{Volume: "files", Node: others[0].name, Secret: "backups"}))

			tt.meanwhile(s, others[1])
			s.run(8)
			contains(t, second(s.Recoveries().Complete(plan)), tt.want)
		})
	}
}

func TestRecovery_staysOnANodeThatWasInstalledAgain(t *testing.T) {
	s := withData()
	home := s.hostOf("db-0")
	s.reinstall(home)

	elsewhere := RecoveryRequest{Volume: "db-0-data", Node: s.otherHosts(home)[0].name}
	contains(t, s.recover(elsewhere), "belongs on node "+home.name)

	plan := must.Get(s.beginRecovery(RecoveryRequest{Volume: "db-0-data"}))
	s.state.ForgetVolume("db-0-data")
	contains(t, second(s.Recoveries().Complete(plan)), "have changed meanwhile")
}

func TestRecovery_needsANodeThatExists(t *testing.T) {
	_, err := withData().Recoveries().Plan(RecoveryRequest{Volume: "old", Node: "typo", Secret: "backups"})
	contains(t, err, "typo")
}

func TestRecovery_takesTheVolumesOfAJailFromOneInstant(t *testing.T) {
	s := withData()
	s.lose(s.hostOf("writer"))

	plan := must.Get(s.Recoveries().Plan(RecoveryRequest{Volume: "files"}))
	chosen := must.Get(plan.Choose(map[string][]jailapi.Backup{
		"files": parseBackups("files", "a1 a2"),
		"index": parseBackups("index", "a1"),
	}, nil))

	contains(t, chosen[0].ID, "files-a1")
}

func TestLostNode_staysFencedWhileItMayRunASecondCopy(t *testing.T) {
	for _, tt := range []struct {
		name   string
		synced bool
		jails  map[string]clusterapi.JailState
		lost   bool
	}{
		{name: "it has stopped the jail", synced: true},
		{name: "it has yet to act on its assignments", lost: true},
		{
			name:   "the jail is still stopping",
			synced: true,
			jails:  map[string]clusterapi.JailState{"db-0": {Generation: 1}},
			lost:   true,
		},
		{
			name:   "the record of the jail is unreadable",
			synced: true,
			jails:  map[string]clusterapi.JailState{"db-0": {Status: jailapi.JailStatus{Phase: jailapi.Unknown}}},
			lost:   true,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, old := withReturnedNode()

			old.report.Jails = tt.jails
			if tt.synced {
				old.report.Synced = old.received.Position
			}

			s.run(4)

			if got := s.state.Nodes[old.name].Lost; got != tt.lost {
				t.Errorf("lost is %t, want %t", got, tt.lost)
			}
		})
	}
}

// withReturnedNode returns a lost node whose heartbeats arrive again, and whose report only the test changes.
func withReturnedNode() (*simulation, *simulatedHost) {
	s := withData()
	old := s.hostOf("db-0")

	s.lose(old)
	must.Do(s.recover(RecoveryRequest{Volume: "db-0-data"}))
	s.converge("db")

	old.cut = false
	old.machine.agentDown = true
	s.run(4)

	return s, old
}

func TestLostNode_staysFencedWhileItHasARouteToAnotherLostOne(t *testing.T) {
	s, old := withReturnedNode()

	old.cut = true
	s.lose(s.hostOf("db-0"))

	old.cut = false
	old.report.Jails = nil
	old.report.Synced = s.state.Position()

	s.beat(old, true)
	s.reconcile()
	contains(t, s.state.Nodes[old.name].Lost, "true")

	old.machine.agentDown = false

	s.run(4)
	contains(t, s.state.Nodes[old.name].Lost, "false")
}

func TestLost_onlyIfALiveNodeSaysSo(t *testing.T) {
	s := withData()
	home := s.hostOf("db-0")

	contains(t, s.Volumes().Lost("db-0-data", home.name), "false")
	contains(t, s.Volumes().Lost("db-0-data", s.otherHosts(home)[0].name), "false")

	s.reinstall(home)
	contains(t, s.Volumes().Lost("db-0-data", home.name), "true")

	s.lose(home)
	contains(t, s.Volumes().Lost("db-0-data", home.name), "false")
}

func TestService_takesOverNoJailWithTheNameOfAReplica(t *testing.T) {
	s := simulate(1)
	must.Do(s.applyJail("web-x", ""))
	must.Do(s.applyJail("db-0", ""))

	must.Do(s.applyService("web", 1, "v1"))
	contains(t, s.applyService("db", 1, "v1"), "has the name of a replica")
}

// parseBackups reads a list such as "a1 a2", in which a digit is an hour.
func parseBackups(volume, list string) (backups []jailapi.Backup) {
	for word := range strings.FieldsSeq(list) {
		backups = append(backups, jailapi.Backup{ID: volume + "-" + word, Volume: volume, Created: time.Unix(int64(word[1])*3600, 0)})
	}

	return backups
}
