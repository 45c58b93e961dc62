package scheduler

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
)

// next returns the encoded response to a host's next heartbeat.
func (s *simulation) next(h *simulatedHost) (u clusterapi.Update) {
	request := h.heartbeat
	request.Report = new(h.report)
	must(0, json.Unmarshal(bytes.Join(must(s.Heartbeat(h.name, request)).JSON(), nil), &u))
	return u
}

func TestHeartbeat_carriesOnlyChanges(t *testing.T) {
	s := simulate(1)
	h := s.hosts[0]
	must(s.ApplyService(serviceDoc("db", 1, "v1")))
	must(s.ApplyService(serviceDoc("web", 3, "v1")))
	s.run(5)
	must(s.ApplyService(serviceDoc("web", 4, "v1")))
	s.reconcile()
	contains(t, sorted(s.next(h).Assignments.Jails), "[web-3]")
	contains(t, sorted(s.next(h).Assignments.Jails), "[db-0 web-0") // the response was lost
	s.run(2)
	s.reconcile()
	delta := s.next(h).Network
	contains(t, fmt.Sprint(delta.Routes, delta.Services), "map[] map[web:{10.0.250.145:80 [10.0.131.1:80]}]")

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
	h.ReportHash, h.Report = h.ReportBase, &clusterapi.Report{Delta: new(clusterapi.Delta), Jails: map[string]clusterapi.JailState{strings.Repeat("x", maxDeltaBytes): {}}}
	for _, want := range []string{"false", "true"} {
		contains(t, must(s.Heartbeat("node-1", h)).NeedReport, want)
	}
}

func TestFailover_shortensTheWaitOnlyForAMajority(t *testing.T) {
	for silent, want := range map[int]string{1: clusterapi.Dead, 2: clusterapi.Unknown} {
		s := simulate(3)
		s.restart()
		for _, h := range s.hosts[silent:] {
			s.beat(h, false)
		}
		s.Tick(0)
		s.Tick(s.config.NodeTimeout / 2)
		contains(t, must(s.Node("node-1")).Status, clusterapi.Unknown)
		s.Tick(s.config.NodeTimeout / 4)
		contains(t, must(s.Node("node-1")).Status, want)
	}
}

func TestRestore_doesNotRepeatGenerations(t *testing.T) {
	s := simulate(1)
	backup := s.disk
	generation := func(version string) uint64 {
		s.disk = maps.Clone(backup)
		s.restart()
		doc, image := serviceDoc("app", 1, version)
		must(s.ApplyJail(new(doc.Replica(0)), image, "", false))
		return s.jails["app-0"].Generation
	}
	if generation("v1") == generation("v2") {
		t.Error("a node that runs v1 would count as running v2")
	}
}

func TestInterval_growsWithTheCluster(t *testing.T) {
	c := Config{HeartbeatInterval: 2 * time.Second, NodeTimeout: 15 * time.Second}
	contains(t, fmt.Sprint(c.interval(3), c.interval(10000), c.interval(60000)), "2s 4s 5s")
}
