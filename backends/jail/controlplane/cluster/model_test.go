package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"reflect"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/heartbeat"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/test/support/cases"
	"github.com/tlspu/keel/test/support/must"
)

// A simulation connects a Cluster to an in-memory store and to models of nodes.
type simulation struct {
	*Cluster
	config Config
	disk   map[string][]byte
	hosts  []*simulatedHost
	terms  int
	clock  time.Time

	onePerNode bool // deploy gives replicas a host port
	usesSecret bool // deploy gives replicas the password of the Secret app
}

type simulatedHost struct {
	name         string
	subnet       netip.Prefix
	cut          bool
	heartbeat    clusterapi.Heartbeat
	received     clusterapi.Assignments
	report       clusterapi.Report
	acknowledged *clusterapi.Report
	network      clusterapi.Network
	delayed      *clusterapi.Heartbeat // a request that timed out, and may still arrive
	beats        int
	unedited     bool     // only sync changes the report, which makes comparing it cheap
	machine      *machine // if set, it runs the jails
}

const nextCapability = apijail.CapabilityVersion + 1

func testConfig() Config {
	return Config{
		Ranges: state.Ranges{
			ClusterCIDR: netip.MustParsePrefix("10.0.0.0/16"),
			ServiceCIDR: netip.MustParsePrefix("10.0.250.0/24"),
		},
		Timing:    heartbeat.Timing{Interval: time.Second, NodeTimeout: 4 * time.Second, OutageTimeout: time.Minute},
		SecretKey: must.Get(secret.ParseKey(secret.NewKeyText())),
		// As in a later release, where workingDir and aliases are new.
		Requirements: state.Requirements{
			Jail: func(spec apijail.Spec) (int, string) {
				if spec.WorkingDir != "" {
					return nextCapability, "workingDir"
				}

				return 1, "image"
			},
			Ingress: func(spec apijail.IngressSpec) (int, string) {
				if len(spec.Aliases) > 0 {
					return nextCapability, "aliases"
				}

				return 1, "host"
			},
		},
	}
}

func load(config Config, term string, disk map[string][]byte) (*Cluster, error) {
	records, err := state.Decode(disk)
	if err != nil {
		return nil, err
	}

	return New(config, term, records)
}

func simulate(hosts int) *simulation {
	s := &simulation{config: testConfig(), disk: map[string][]byte{}, clock: time.Unix(1e9, 0)}
	s.restart()
	for i := range hosts {
		s.hosts = append(s.hosts, must.Get(s.join(fmt.Sprint("node-", i+1))))
	}
	s.run(2)
	return s
}

func (s *simulation) join(name string) (h *simulatedHost, err error) {
	h = &simulatedHost{name: name, report: clusterapi.Report{Platform: "linux/amd64", Capacity: clusterapi.Resources{CPU: 1600, Memory: 16 << 30}}}
	h.heartbeat.Capability = apijail.CapabilityVersion
	h.heartbeat.Address = netip.MustParseAddrPort("127.0.0.1:7621")
	must.Do(s.Identities().AddToken(name, "", clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour}, time.Time{}))
	_, h.subnet, err = s.Join(clusterapi.JoinRequest{Secret: name, Name: name, PublicKey: make([]byte, 32), NodeInfo: clusterapi.NodeInfo{Address: h.heartbeat.Address}}, time.Time{})
	return h, err
}

func (s *simulation) restart() {
	s.terms++
	s.config.Clock = func() time.Time { return s.clock }
	s.Cluster = must.Get(load(s.config, strconv.Itoa(s.terms), s.disk))
}

// restore replaces the store as keel cluster import does.
func (s *simulation) restore(backup map[string][]byte) {
	s.disk = maps.Clone(backup)
	must.Do(state.MarkRestored(s.disk))
	s.restart()
}

func (s *simulation) commit(writes []store.Write) {
	for _, w := range writes {
		if s.disk[w.Key] = w.Value; w.Value == nil {
			delete(s.disk, w.Key)
		}
	}
}

func (s *simulation) beat(h *simulatedHost, loseReply bool) {
	if h.cut {
		return
	}
	h.beats++
	h.heartbeat.Subnets = h.network.SubnetsHash()
	request, report := h.heartbeat, h.acknowledged
	if report != nil && report.Synced == h.report.Synced && (h.unedited || reflect.DeepEqual(report, &h.report)) {
		request.ReportHash = request.ReportBase
	} else {
		report = new(h.report)
		if request.ReportHash, request.Report = strconv.Itoa(h.beats), report; h.acknowledged != nil {
			request.Report = report.Since(h.acknowledged)
		}
	}
	u, err := s.Heartbeats().Receive(h.name, request)
	if err != nil || loseReply {
		h.acknowledged, h.delayed = nil, new(request)
		return
	}
	if h.acknowledged, h.heartbeat.ReportBase = report, request.ReportHash; u.NeedReport {
		h.acknowledged = nil
		s.beat(h, false)
	}
	h.heartbeat.Store = cmp.Or(u.Store, h.heartbeat.Store)
	if u.Assignments != nil {
		h.received, h.heartbeat.Assignments = *u.Assignments.Merge(&h.received), u.Assignments.Position
	}
	if u.Network != nil {
		h.network, h.heartbeat.Network, h.heartbeat.NetworkHash = *u.Network.Merge(&h.network), u.Network.Position, u.Network.Hash
	}
}

func (s *simulation) reconcile() {
	s.clock = s.clock.Add(time.Second)
	s.Tick(time.Second)
	publish := s.Stage()
	s.commit(s.Journal().TakeWrites())
	publish()
}

// sync acts on the last reply, however late.
func (h *simulatedHost) sync() {
	if h.machine != nil {
		h.machine.run(h)
		return
	}
	if h.unedited && h.report.Synced == h.received.Position {
		return
	}
	previous := h.report.Jails
	h.report.Synced, h.report.Jails = h.received.Position, map[string]clusterapi.JailState{}
	h.report.Pulls = map[string]clusterapi.Pull{}
	for _, ref := range h.received.Images {
		h.report.Pulls[ref] = clusterapi.Pull{Done: true}
	}
	for name, a := range h.received.Jails {
		if a.Withheld != "" {
			if running, exists := previous[name]; exists {
				h.report.Jails[name] = running
			}
			continue
		}
		h.report.Jails[name] = clusterapi.JailState{Generation: a.Generation, Status: jailapi.JailStatus{
			Phase: jailapi.Running, Ready: a.Jail.Spec.Image != "bad", Address: h.subnet.Addr().Next().String(),
		}}
	}
}

func (s *simulation) run(seconds int) {
	for range seconds {
		s.reconcile()
		for _, h := range s.hosts {
			s.beat(h, false)
			h.sync()
		}
	}
}

// running returns the hosts of each jail.
func (s *simulation) running() map[string]string {
	all := map[string]string{}
	for _, h := range s.hosts {
		for name := range h.report.Jails {
			all[name] += h.name
		}
	}
	return all
}

// serviceDoc returns a service, which is stateful if its name is db.
func serviceDoc(name string, replicas int, image string) (*apijail.Service, clusterapi.Image) {
	template := apijail.Template{Image: image, Resources: apijail.Resources{CPU: "1", Memory: "1G"}, RestartPolicy: apijail.Always}
	if name == "db" {
		template.Volumes = []apijail.Volume{{Name: "data", MountPath: "/data", Size: "1G"}}
	}
	spec := apijail.ServiceSpec{Replicas: replicas, Port: 80, Template: template, UpdateStrategy: apijail.RollingUpdate}
	spec.MinReadySeconds = new(0)
	return &apijail.Service{Metadata: apijail.Metadata{Name: name}, Spec: spec}, clusterapi.Image{Ref: image}
}

// TestSoakModel checks the store and the deltas in histories of arbitrary interleavings.
func TestSoakModel(t *testing.T) { forEachHistory(t, 1000, history) }

// forEachHistory checks a sample of seeds, or 100,000 with KEEL_SOAK. KEEL_SEED is the first one.
func forEachHistory(t *testing.T, sample uint64, history func(*simulation, *rand.Rand) error) {
	start, _ := strconv.ParseUint(os.Getenv("KEEL_SEED"), 10, 64)
	histories := start + cases.Count(sample)
	if os.Getenv("KEEL_SOAK") != "" {
		histories = 100000
	}
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // the live heap is tiny
	initial := simulate(3)
	maps.DeleteFunc(initial.disk, func(key string, _ []byte) bool { // they only slow down restarts
		return strings.HasPrefix(key, "token/") || strings.HasPrefix(key, "identity/")
	})
	const batch = 5000
	for first := start; first < histories; first += batch {
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			for seed := first; seed < min(first+batch, histories); seed++ {
				if err := history(initial.clone(), rand.New(rand.NewPCG(seed, 0))); err != nil {
					t.Errorf("seed %d: %v", seed, err)
				}
			}
		})
	}
}

// clone starts a new term on a copy of the store and the hosts.
func (s *simulation) clone() *simulation {
	c := &simulation{config: s.config, disk: maps.Clone(s.disk), terms: s.terms, clock: s.clock}
	for i, h := range s.hosts {
		c.hosts = append(c.hosts, new(*h))
		c.hosts[i].unedited = true
	}
	c.restart()
	c.run(2)
	return c
}

// collidingName hashes to the same virtual IP as db, so their addresses depend on the history.
const collidingName = "web138"

func history(s *simulation, random *rand.Rand) error {
	acknowledged, fixed, vips := map[string]*apijail.Service{}, map[string]string{}, map[string]netip.Addr{}
	var violation error
	check := func() {
		for _, h := range s.hosts {
			for name := range h.report.Jails {
				if !strings.HasPrefix(name, "db-") {
					continue
				}
				if fixed[name] = cmp.Or(fixed[name], h.name); fixed[name] != h.name {
					violation = fmt.Errorf("%s moved from %s to %s", name, fixed[name], h.name)
				}
			}
		}
		for name, doc := range acknowledged {
			if got := s.state.Services[name]; got == nil || got.Document.Spec.Replicas != doc.Spec.Replicas || got.Image.Ref != doc.Spec.Template.Image {
				violation = fmt.Errorf("an acknowledged write to %s is lost", name)
			} else if vips[name] = cmp.Or(vips[name], got.VIP); vips[name] != got.VIP || vips["db"] == vips[collidingName] {
				violation = fmt.Errorf("%s has the virtual IP %s, after %v", name, got.VIP, vips)
			}
		}
	}
	for range 80 {
		h, name := s.hosts[random.IntN(3)], []string{collidingName, "db"}[random.IntN(2)]
		switch random.IntN(13) {
		case 0, 1:
			doc, image := serviceDoc(name, random.IntN(4), fmt.Sprint("v", random.IntN(2)))
			if _, err := s.Services().Apply(doc, image); err == nil {
				acknowledged[name] = doc
			}
			s.commit(s.Journal().TakeWrites())
		case 2: // killed in the middle of a commit
			s.Tick(time.Second)
			writes := s.Journal().TakeWrites()
			s.commit(writes[:random.IntN(len(writes)+1)])
			s.restart()
		case 3:
			h.cut = !h.cut
		case 4:
			must.Get([]func(string) (bool, error){s.Nodes().Drain, s.Nodes().Uncordon, s.Nodes().Uncordon}[random.IntN(3)](h.name))
		case 5:
			_, _ = s.Services().Delete(name)
			s.commit(s.Journal().TakeWrites())
			delete(acknowledged, name)
			delete(vips, name)
		case 6, 7:
			s.beat(h, random.IntN(2) == 0)
		case 8:
			s.Tick(time.Second)
		case 9:
			if h.delayed != nil {
				_, _ = s.Heartbeats().Receive(h.name, *h.delayed)
			}
		default:
			s.run(1 + random.IntN(3))
		}
		check()
	}
	for _, h := range s.hosts {
		h.cut = false
		must.Get(s.Nodes().Uncordon(h.name))
	}
	s.run(40)
	check()
	for _, h := range s.hosts {
		if !reflect.DeepEqual(&h.network, s.monitor.Network()) || !reflect.DeepEqual(&h.report, s.state.Nodes[h.name].Report) {
			return fmt.Errorf("the deltas of %s do not add up", h.name)
		}
	}
	want := map[string]string{}
	for name, doc := range acknowledged {
		if status := must.Get(s.Services().Get(name)); !status.Converged || !same(s.state.Services[name].Document, doc) {
			return fmt.Errorf("an acknowledged write is not in effect: %+v", status)
		}
		for i := range s.state.Services[name].Indexes(false) {
			want[fmt.Sprint(name, "-", i)] = s.state.Services[name].Replicas[i].Node
		}
	}
	if !maps.Equal(s.running(), want) {
		return fmt.Errorf("running %v, want %v", s.running(), want)
	}
	return violation
}
