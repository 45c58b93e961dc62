package state

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/test/support/must"
)

func expect[T any](t *testing.T, what string, got, want T) {
	t.Helper()

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func newKey() *secret.Key { return must.Get(secret.ParseKey(secret.NewKeyText())) }

func testSecret() *apijail.Secret {
	return &apijail.Secret{
		Metadata:   apijail.Metadata{Name: "db"},
		StringData: map[string]string{"password": "hunter2", "unused": "hunter3", apijail.LoginKey: `{"auths":{"registry.test":{}}}`},
	}
}

func passwordEnv() []apijail.EnvVar {
	source := &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: "db", Key: "password"}}

	return []apijail.EnvVar{{Name: "PASSWORD", ValueFrom: source}}
}

var testRanges = Ranges{
	ClusterCIDR: netip.MustParsePrefix("10.0.0.0/16"),
	ServiceCIDR: netip.MustParsePrefix("10.1.0.0/16"),
}

// load begins a term on a store that has had the writes.
func load(key *secret.Key, writes []store.Write) *State {
	stored := map[string][]byte{}

	for _, write := range writes {
		stored[write.Key] = write.Value
		if write.Value == nil {
			delete(stored, write.Key)
		}
	}

	records := must.Get(Decode(stored))
	journal := must.Get(BeginTerm(fmt.Sprint("term", len(writes)), testRanges, records))

	return must.Get(New(journal, testRanges, CurrentRequirements(), key, time.Now, records))
}

// twoNodes has the live nodes a and b.
func twoNodes() *State {
	s := load(newKey(), nil)

	for name, subnet := range map[string]string{"a": "10.0.0.0/24", "b": "10.0.1.0/24"} {
		s.SetStatus(s.AddNode(NodeRecord{Name: name, Subnet: netip.MustParsePrefix(subnet)}), clusterapi.Alive)
	}

	return s
}

func place(s *State, name, node string, volumes ...apijail.Volume) *Jail {
	document := apijail.Jail{Metadata: apijail.Metadata{Name: name}, Spec: apijail.Spec{Volumes: volumes}}

	jail := s.NewJail(JailRecord{Document: document, Node: node, Requested: node})
	s.SaveJail(jail)

	return jail
}

var dataVolume = apijail.Volume{Name: "data"}

func listingData() *clusterapi.Report {
	return &clusterapi.Report{Volumes: []jailapi.Volume{{Name: "data"}}}
}

func reportOf(jail *Jail, status jailapi.JailStatus) *clusterapi.Report {
	return &clusterapi.Report{Jails: map[string]clusterapi.JailState{jail.Name(): {Generation: jail.Generation, Status: status}}}
}

func TestSecrets_needTheirKey(t *testing.T) {
	s := twoNodes()
	must.Do(s.SaveSecret(testSecret()))

	record := JailRecord{Secrets: must.Get(s.Secrets.Bind(&apijail.Spec{Env: passwordEnv()}, s.Secrets.Lookup))}
	expect(t, "values", must.Get(s.Secrets.Values(s.NewJail(record))), apijail.SecretValues{"db": {"password": []byte("hunter2")}})

	writes := s.journal.TakeWrites()
	expect(t, "stored as text or base64", regexp.MustCompile("hunter|aHVudGVy").Match(fmt.Appendf(nil, "%s", writes)), false)

	for key, want := range map[*secret.Key]error{s.Secrets.key: nil, nil: secret.ErrNoKey, newKey(): secret.ErrWrongKey} {
		secrets := load(key, writes).Secrets

		_, lookupErr := secrets.Lookup("db")
		_, valuesErr := secrets.Values(s.NewJail(record))

		if !errors.Is(lookupErr, want) || !errors.Is(valuesErr, want) {
			t.Errorf("got %v and %v, want %v", lookupErr, valuesErr, want)
		}
	}

	expect(t, "saved without a key", load(nil, nil).SaveSecret(testSecret()) == nil, false)

	s.ForgetSecret("db")

	for _, s := range []*State{s, load(s.Secrets.key, append(writes, s.journal.TakeWrites()...))} {
		_, err := s.Secrets.Bind(&apijail.Spec{Env: passwordEnv()}, s.Secrets.Lookup)
		expect(t, "missing after its deletion", errors.Is(err, secret.ErrMissing), true)
	}
}

func TestLogins_onlyGoToSelectedNodes(t *testing.T) {
	s := twoNodes()
	must.Do(s.SaveSecret(testSecret()))

	spec := &apijail.Spec{ImagePullSecrets: []apijail.SecretRef{{Name: "db"}}, NodeSelector: map[string]string{"zone": "in"}}

	for labels, want := range map[Labels]int{"a=b,zone=in": 1, "": 0, "zone=internet": 0, "ozone=in": 0} {
		expect(t, string(labels), len(s.Secrets.Logins(spec, &Node{NodeRecord: NodeRecord{Labels: labels}})), want)
	}
}

func TestVolumes_haveDataOnceTheirNodeSaysSo(t *testing.T) {
	running := jailapi.JailStatus{Running: true}

	tests := map[string]struct {
		node   string
		report func(*Jail) *clusterapi.Report
		want   bool
	}{
		"listed":             {"a", func(*Jail) *clusterapi.Report { return listingData() }, true},
		"listed elsewhere":   {"b", func(*Jail) *clusterapi.Report { return listingData() }, false},
		"its jail runs":      {"a", func(j *Jail) *clusterapi.Report { return reportOf(j, running) }, true},
		"not yet":            {"a", func(j *Jail) *clusterapi.Report { return reportOf(j, jailapi.JailStatus{}) }, false},
		"another generation": {"a", func(j *Jail) *clusterapi.Report { return reportOf(j.Next(), running) }, false},
	}

	for what, tt := range tests {
		s := twoNodes()
		db := place(s, "db", "a", dataVolume)
		s.SetReport(s.Nodes[tt.node], tt.report(db))
		expect(t, what, s.Volumes.Nodes("data"), []string{"a"})

		// None of these may change what is known of the volume.
		s.SetReport(s.Nodes["a"], new(clusterapi.Report))
		s.ForgetJail(db)
		place(s, "other", "b", apijail.Volume{Name: "data", Group: "g"})

		volumes := load(nil, s.journal.TakeWrites()).Volumes
		expect(t, what, volumes.HasData("data"), tt.want)
		expect(t, what, volumes.GroupNode("g"), "a")
	}
}

func TestVolumes_adoptExistingData(t *testing.T) {
	s := twoNodes()
	s.SetReport(s.Nodes["a"], listingData())
	expect(t, "nodes", s.Volumes.Nodes("data"), []string{"a"})

	place(s, "db", "a", dataVolume)
	expect(t, "has data", s.Volumes.HasData("data"), true)

	s.Relocate(Relocation{Node: s.Volumes.Recorded["data"], Empty: []string{"data"}})
	expect(t, "after discarding it", s.Volumes.HasData("data"), false)
}

func TestRelocate_isCompletedAfterAnyWrite(t *testing.T) {
	s := twoNodes()
	place(s, "db", "a", dataVolume, apijail.Volume{Name: "cache"})
	place(s, "other", "a")
	before := s.journal.TakeWrites()

	s.Relocate(Relocation{Node: "b", Volumes: []string{"data"}, Empty: []string{"cache"}})
	writes := s.journal.TakeWrites()

	for n := 2; n <= len(writes); n++ { // the first is the position
		next := load(nil, slices.Concat(before, writes[:n]))

		expect(t, "volumes", next.Volumes.Recorded, map[string]string{"data": "b", "cache": "b"})
		expect(t, "empty", next.Volumes.empty, map[string]bool{"cache": true})
		expect(t, "jails of a", SortedKeys(next.Nodes["a"].Jails), []string{"other"})
		expect(t, "requested node", next.Jails["db"].Requested, "b")
	}
}

func TestMove_phases(t *testing.T) {
	type effects struct {
		Source, Target    clusterapi.TransferStep
		Moving, Suspended bool
	}

	s := twoNodes()
	db := place(s, "db", "a", dataVolume)
	other := place(s, "other", "a", apijail.Volume{Name: "other"})
	move := s.AddMove(MoveRecord{Volumes: []string{"data"}, From: "a", To: "b"})

	for phase, want := range map[clusterapi.MovePhase]effects{
		clusterapi.MoveCopying:    {clusterapi.Send, clusterapi.Receive, true, false},
		clusterapi.MoveStopping:   {clusterapi.Finish, clusterapi.Receive, true, true},
		clusterapi.MoveSwitching:  {Suspended: true},
		clusterapi.MoveStarting:   {Target: clusterapi.Keep},
		clusterapi.MoveCleaning:   {Source: clusterapi.Discard},
		clusterapi.MoveReverting:  {Source: clusterapi.Keep},
		clusterapi.MoveDiscarding: {Target: clusterapi.Discard},
		clusterapi.MoveDone:       {},
		clusterapi.MoveFailed:     {},
	} {
		s.AdvanceMove(move, phase, "")

		expect(t, string(phase), effects{move.StepOf("a"), move.StepOf("b"), s.IsMoving(db), move.Suspends(db)}, want)
		expect(t, "bystanders", effects{move.StepOf("c"), "", s.IsMoving(other), move.Suspends(other)}, effects{})

		s.Nodes["a"].Report.Transfers = map[string]clusterapi.TransferState{move.ID: {Step: clusterapi.Finish, Done: true}}
		expect(t, "done", move.ProgressOf(s.Nodes["a"]).Done, phase == clusterapi.MoveStopping)
	}

	move.Volumes = append(move.Volumes, "deleted")
	s.Reassign(move)

	expect(t, "volumes", s.Volumes.Recorded, map[string]string{"data": "b", "other": "a"})
	expect(t, "has data", s.Volumes.HasData("data"), true)
	expect(t, "jails of b", SortedKeys(s.Nodes["b"].Jails), []string{"db"})
}

func TestColocated_followsJailsAndGroups(t *testing.T) {
	s := twoNodes()
	place(s, "db", "a", dataVolume, apijail.Volume{Name: "log", Group: "g"})
	place(s, "grouped", "a", apijail.Volume{Name: "member", Group: "g"})
	place(s, "other", "a", apijail.Volume{Name: "other"})
	s.ForgetJail(place(s, "gone", "a", apijail.Volume{Name: "kept"}))
	place(s, "pending", "", apijail.Volume{Name: "member"}, apijail.Volume{Name: "kept"}, apijail.Volume{Name: "new"})

	volumes, jails := s.Colocated("data")
	expect(t, "volumes", volumes, []string{"data", "kept", "log", "member"})
	expect(t, "jails", len(jails), 2)
}

func TestMovable(t *testing.T) {
	for what, pin := range map[string]func(*Jail){
		"a volume":   func(j *Jail) { j.Document.Spec.Volumes = []apijail.Volume{dataVolume} },
		"a node":     func(j *Jail) { j.Requested = "a" },
		"an address": func(j *Jail) { j.Document.Spec.Network.Address = "10.0.0.2/24" },
		"a job":      func(j *Jail) { j.Document.Spec.RestartPolicy = apijail.Never },
	} {
		jail := new(Jail)
		expect(t, "before", jail.Movable(), true)

		pin(jail)
		expect(t, what, jail.Movable(), false)
	}
}

func TestReady(t *testing.T) {
	for what, spoil := range map[string]func(*State, *Jail){
		"a dead node":    func(s *State, _ *Jail) { s.SetStatus(s.Nodes["a"], clusterapi.Dead) },
		"an update":      func(s *State, j *Jail) { s.SaveJail(j.Next()) },
		"a deletion":     func(_ *State, j *Jail) { j.Deleting = true },
		"a failed probe": func(s *State, j *Jail) { s.SetReport(s.Nodes["a"], reportOf(j, jailapi.JailStatus{})) },
	} {
		s := twoNodes()
		db := place(s, "db", "a")
		s.SetReport(s.Nodes["a"], reportOf(db, jailapi.JailStatus{Ready: true}))
		expect(t, "before", s.Ready(db), true)

		spoil(s, db)
		expect(t, what, s.Ready(s.Jails["db"]), false)
	}
}

func TestNodes_claimNoForeignAddress(t *testing.T) {
	s := twoNodes()

	for address, want := range map[string]bool{"10.0.0.2": true, "10.0.1.2": false, "169.254.169.254": false} {
		reported := &clusterapi.JailState{Status: jailapi.JailStatus{Address: address}}
		expect(t, address, s.Nodes["a"].noteServing("web-0", reported), want)
	}

	for _, address := range []string{"10.0.0.2:1", "10.1.0.2:1", "0.0.0.0:1", "[::1]:1"} {
		expect(t, address, jailapi.ReasonOf(s.CheckNodeAddress(netip.MustParseAddrPort(address))), jailapi.Invalid)
	}

	_, err := s.FreeSubnet("c", s.Nodes["a"].Subnet)
	expect(t, "the subnet of another node", jailapi.ReasonOf(err), jailapi.Conflict)
}

func TestHistory_lacksWhatARestoreHasLost(t *testing.T) {
	history := History{{Term: "old", Revision: 5}}

	for position, want := range map[clusterapi.Position]bool{
		{}:                          true,
		{Term: "old", Revision: 5}:  true,
		{Term: "old", Revision: 6}:  false,
		{Term: "new", Revision: 9}:  true,
		{Term: "new", Revision: 10}: false,
		{Term: "lost", Revision: 1}: false,
	} {
		expect(t, fmt.Sprint(position), history.Includes(clusterapi.Position{Term: "new", Revision: 9}, position), want)
	}

	s := twoNodes()
	expect(t, "reached", s.Reached(s.Position(), s.journal.Revision()), true)
	expect(t, "a later revision", s.Reached(s.Position(), s.journal.Revision()+1), false)
	expect(t, "another term", s.Reached(history[0], 1), false)
}

func TestNew_checksTheRecords(t *testing.T) {
	_, err := BeginTerm("term", Ranges{}, &Records{Meta: &Meta{Ranges: testRanges}})
	expect(t, "other ranges are refused", err != nil, true)

	for _, orphan := range []JailRecord{{Node: "gone"}, {Service: "gone"}} {
		records := &Records{Jails: map[string]JailRecord{"db": orphan}}

		_, err := New(new(Journal), testRanges, CurrentRequirements(), nil, time.Now, records)
		expect(t, "corrupt", errors.Is(err, store.ErrCorrupt), true)
	}

	s := twoNodes()
	s.journal.Put(IdentityPrefix+"a", clusterapi.Identity{Name: "a", Revoked: true})
	s.AddNode(NodeRecord{Name: "lost", Lost: true})

	for name, node := range load(nil, s.journal.TakeWrites()).Nodes {
		expect(t, name+" is fenced", node.Fenced(), name != "b")
	}
}

func TestArchive_keepsTheLastGoodRevision(t *testing.T) {
	s := twoNodes()
	service := &Service{ServiceRecord: ServiceRecord{Rollout: Rollout{Revision: 99, State: clusterapi.Halted, Good: 1}}}

	for i := range 2 * maxRevisions {
		s.Archive(service, RevisionRecord{Rollout: Rollout{Revision: i + 1}})
	}

	_, kept := service.Earlier(1)
	expect(t, "kept", kept, true)
	expect(t, "revisions", len(service.Revisions), maxRevisions)
}

func TestAwaited_countsOnlyTheLatestVersion(t *testing.T) {
	s, service := readyService()
	spec := &apijail.Spec{DependsOn: []apijail.Dependency{{Name: "web", Condition: "Ready"}}}
	expect(t, "before", s.Awaited(spec), "")

	service.Template++
	expect(t, "after an update", s.Awaited(spec), "waiting for service web to be ready")
}

func TestUnderstands(t *testing.T) {
	var node Node
	node.Capability = 2

	for version, want := range map[int]bool{1: true, 2: true, 3: false} {
		expect(t, fmt.Sprint(version), node.Understands(Requirement{Version: version}), want)
	}
}

func TestFence_writes(t *testing.T) {
	journal := twoNodes().journal
	journal.TakeWrites()
	journal.Fence()

	expect(t, "has writes", len(journal.TakeWrites()) > 0, true)
}

func TestLabels_mustMatchTheWholeSelector(t *testing.T) {
	selector := map[string]string{"trusted": "", "zone": "in"}

	for labels, want := range map[Labels]bool{"trusted=,zone=in": true, "zone=in": false, "trusted=": false, "trusted=no,zone=in": false} {
		expect(t, string(labels), labels.Match(selector), want)
	}
}

func TestVolumes_ofARunningJailAllHaveData(t *testing.T) {
	s := twoNodes()
	db := place(s, "db", "a", apijail.Volume{Name: "log"}, dataVolume)
	s.SetReport(s.Nodes["a"], reportOf(db, jailapi.JailStatus{Running: true}))

	expect(t, "has data", s.Volumes.HasData("data"), true)
}

func TestSaveSecret_updatesTheNodeOfAnIngress(t *testing.T) {
	document := apijail.Ingress{Metadata: apijail.Metadata{Name: "site"}}
	document.Spec.Access = []apijail.AccessRule{{BasicAuth: &apijail.BasicAuth{Secret: "team"}}}

	s := twoNodes()
	s.SaveIngress(IngressRecord{Document: document, Node: "a"})
	must.Do(s.SaveSecret(&apijail.Secret{Metadata: apijail.Metadata{Name: "team"}, StringData: map[string]string{"ann": "new"}}))

	expect(t, "the node's last change", s.Nodes["a"].Changed, s.journal.Revision())
}
