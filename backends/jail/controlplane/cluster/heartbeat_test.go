package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/heartbeat"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/must"
)

// next returns the encoded response to a host's next heartbeat.
func (s *simulation) next(h *simulatedHost) (u clusterapi.Update) {
	request := h.heartbeat
	request.Report = new(h.report)
	must.Do(json.Unmarshal(bytes.Join(must.Get(s.Heartbeats().Receive(h.name, request)).JSON(), nil), &u))
	return u
}

func TestHeartbeat_carriesOnlyChanges(t *testing.T) {
	s := simulate(1)
	h := s.hosts[0]
	must.Get(s.Services().Apply(serviceDoc("db", 1, "v1")))
	must.Get(s.Services().Apply(serviceDoc("web", 3, "v1")))
	s.run(5)
	must.Get(s.Services().Apply(serviceDoc("web", 4, "v1")))
	s.reconcile()
	contains(t, state.SortedKeys(s.next(h).Assignments.Jails), "[web-3]")
	contains(t, state.SortedKeys(s.next(h).Assignments.Jails), "[db-0 web-0") // the response was lost
	s.run(2)
	s.reconcile()
	delta := s.next(h).Network
	contains(t, fmt.Sprint(delta.Routes, delta.Services), "map[] map[web:{10.0.250.145:80 [] [10.0.131.1:80] [] false [] [] { [] [] [] false}}]")
	contains(t, delta.Delta.Addresses, "map[web:map[3:10.0.131.1]]")

	s.run(1)
	s.restart()
	s.beat(h, false)
	s.reconcile()
	delta = s.next(h).Network
	contains(t, fmt.Sprint(delta.Routes, delta.Services), "map[] map[]")
}

func TestHeartbeat_limitsMergedReports(t *testing.T) {
	s := simulate(1)
	h := s.hosts[0].heartbeat
	h.ReportHash = h.ReportBase
	h.Report = &clusterapi.Report{Delta: new(clusterapi.Delta), Jails: map[string]clusterapi.JailState{strings.Repeat("x", heartbeat.MaxDeltaBytes): {}}}
	for _, want := range []string{"false", "true"} {
		contains(t, must.Get(s.Heartbeats().Receive("node-1", h)).NeedReport, want)
	}
}

func TestFailover_shortensTheWaitOnlyForAMajority(t *testing.T) {
	for unreachable, want := range map[int]string{1: clusterapi.Dead, 2: clusterapi.Unknown} {
		s := simulate(3)
		s.restart()
		for _, h := range s.hosts[unreachable:] {
			s.beat(h, false)
		}
		s.Tick(0)
		s.Tick(s.timing.NodeTimeout / 2)
		contains(t, must.Get(s.Nodes().Get("node-1")).Status, clusterapi.Unknown)
		s.Tick(s.timing.NodeTimeout / 4)
		contains(t, must.Get(s.Nodes().Get("node-1")).Status, want)
	}
}

func TestRestore_doesNotRepeatGenerations(t *testing.T) {
	s := simulate(1)
	backup := s.disk
	generation := func(version string) uint64 {
		s.disk = maps.Clone(backup)
		s.restart()
		doc, image := serviceDoc("app", 1, version)
		must.Get(s.Jails().Apply(new(doc.Replica(0)), image, "", false))
		return s.state.Jails["app-0"].Generation
	}
	if generation("v1") == generation("v2") {
		t.Error("a node that runs v1 would count as running v2")
	}
}
