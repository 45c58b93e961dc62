package kube

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/test/support/kubetest"
)

const (
	// soon is the maximum delay of an edit and of a status after an outage.
	soon = 5 * time.Second
	// probeInterval matches the constant in kubeclient.
	probeInterval = 3 * time.Second
)

// A fleet is many agents on one server.
type fleet struct {
	server    *fakeServer
	clusters  []*watcher
	reporters []*Store
}

func newFleet(t *testing.T, nodes int) *fleet {
	f := &fleet{server: newFakeServer()}
	log := new(kubetest.Log)
	f.server.put(fakeSpaces, "kube-system", nil, true)
	f.server.put(fakeConfigs, "motd", fakeConfig("x"), true)
	for i := range nodes {
		name := fmt.Sprint("worker-", i)
		f.server.put(fakeNodes, name, nil, true)
		c := f.server.join(t, name, log)
		f.clusters, f.reporters = append(f.clusters, c), append(f.reporters, c.store(t, ModeMap))
	}
	<-time.After(time.Minute)
	return f
}

// report makes each agent send a status.
func (f *fleet) report() {
	for i, r := range f.reporters {
		known, _ := f.clusters[i].Metadata("motd")
		r.Enqueue("motd", known.UID, statusOf("m", 1))
	}
}

// late counts the agents without the edit, or whose status was not sent.
func (f *fleet) late() (n int) {
	for i, c := range f.clusters {
		_, unsent := f.reporters[i].unsent()
		if k, _ := c.Metadata("motd"); k.Generation < 2 || unsent != nil {
			n++
		}
	}
	return n
}

// busiest returns the number of requests since the last call, and their peak per 100 ms.
func (s *fakeServer) busiest() (total, limit int) {
	tenths := map[int64]int{}
	for _, q := range s.requests() {
		tenth := q.at.UnixMilli() / 100
		tenths[tenth]++
		total, limit = total+1, max(limit, tenths[tenth])
	}
	return total, limit
}

// After an outage of 40 s a thousand agents soon have the changes and have sent their
// statuses. They send few requests, spread evenly, also during the outage. They respect
// Retry-After.
func TestCluster_fleetAfterAnOutage(t *testing.T) {
	const (
		probes = int(38*time.Second/probeInterval) + 1
		needs  = 6 // requests: a probe, two versions, two watches, a status
	)
	tests := []struct {
		name  string
		nodes int
		takes int           // requests a second that the server accepts; 0: no limit
		soon  time.Duration // until everything is known and sent
		total int           // maximum requests of each node
		tenth int           // maximum of all nodes in a tenth of a second
	}{
		{"a server that takes all", 1000, 0, soon, needs + 1, 2 * needs * 1000 / int(probeInterval/(time.Second/10))},
		{"a server that takes 100 requests a second", 200, 100, 2 * time.Minute, 2 * needs, 100},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, tt.nodes)
				s := f.server
				s.stop()
				f.report()
				<-time.After(2 * time.Second)
				s.busiest()
				<-time.After(38 * time.Second)
				total, most := s.busiest()
				t.Logf("%d requests in 38 s of the outage, %d in a tenth of a second", total, most)
				if limit := tt.nodes / 4; total > (probes+6)*tt.nodes || most > limit {
					t.Errorf("want %d a node at most, and %d in a tenth of a second", probes+6, limit)
				}

				edited := fakeConfig("y")
				edited["metadata"] = body{"generation": 2}
				s.put(fakeConfigs, "motd", edited, true)
				s.takes = tt.takes
				began := time.Now()
				s.start()
				for f.late() > 0 && time.Since(began) < tt.soon {
					<-time.After(time.Second / 2)
				}
				total, most = s.busiest()
				t.Logf("all is known and sent after %s by %d requests, %d in a tenth of a second", time.Since(began), total, most)
				if n := f.late(); n > 0 || total > tt.total*tt.nodes || most > tt.tenth {
					t.Errorf("%d of %d agents are late; want %d requests a node at most, and %d in a tenth of a second", n, tt.nodes, tt.total, tt.tenth)
				}
			})
		})
	}
}
