package ingress

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
)

func backendsNamed(name string) map[string]jailBackend {
	return map[string]jailBackend{"web": {name: name}}
}

func TestTraffic_IsDrained(t *testing.T) {
	const grace = 10 * time.Second

	switches := func(traffic *Traffic) {
		traffic.confirm(backendsNamed("web"), 1)
		traffic.confirm(backendsNamed("surge"), 1)
	}

	tests := []struct {
		name        string
		history     func(*Traffic)
		waited      time.Duration
		isConnected bool
		err         error
		want        bool
	}{
		{name: "nothing is known yet", history: func(*Traffic) {}, waited: grace},
		{name: "the jail is active", history: func(t *Traffic) { t.confirm(backendsNamed("web"), 1) }, waited: grace},
		{name: "right after the switch", history: switches},
		{name: "without a connection", history: switches, waited: time.Second, want: true},
		{name: "with a connection", history: switches, waited: time.Second, isConnected: true},
		{name: "with unknown connections", history: switches, waited: time.Second, err: errors.New("unreadable")},
		{name: "after the grace period", history: switches, waited: grace, isConnected: true, want: true},
		{
			name: "during a reload that returns to the jail",
			history: func(t *Traffic) {
				switches(t)
				t.expect(backendsNamed("web"))
			},
			waited: grace,
		},
		{
			name:        "with a connection from before the agent started",
			history:     func(t *Traffic) { t.confirm(backendsNamed("surge"), 1) },
			waited:      time.Second,
			isConnected: true,
		},
	}

	for _, tt := range tests {
		now := time.Now()
		isConnectedTo := func(int, netip.Addr) (bool, error) { return tt.isConnected, tt.err }

		traffic := NewTraffic(nil, isConnectedTo, func() time.Time { return now })
		tt.history(traffic)
		now = now.Add(tt.waited)

		if got := traffic.IsDrained("web", netip.Addr{}, grace); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}

func TestTraffic_IsBackend(t *testing.T) {
	s, _ := openStandalone(t)
	must.Get(s.Apply(t.Context(), toWeb("a", "a.example.com")))

	if traffic := NewTraffic(s, nil, time.Now); !traffic.IsBackend("web") || traffic.IsBackend("worker") {
		t.Error("only web is a backend")
	}
}

func TestTraffic_WasBackend(t *testing.T) {
	s, _ := openStandalone(t)
	must.Get(s.Apply(t.Context(), toWeb("a", "a.example.com")))

	traffic := NewTraffic(s, nil, time.Now)

	for _, active := range []string{"old", "web"} {
		traffic.confirm(backendsNamed(active), 1)

		if !traffic.WasBackend("old") || traffic.WasBackend("web") || traffic.WasBackend("worker") {
			t.Errorf("while nginx uses %s, only old is a former backend", active)
		}
	}
}

func TestConfirmTraffic_trustsNoFailedReload(t *testing.T) {
	f := withFiles(t)
	f.jail = jailapi.JailStatus{Phase: jailapi.Running, Running: true, PID: 1}

	f.confirmTraffic(&desired{Assignments: new(clusterapi.Assignments), jails: backendsNamed("web")}, nil)
	f.confirmTraffic(&desired{Assignments: new(clusterapi.Assignments), jails: backendsNamed("surge")}, errReloadIgnored)

	if !f.options.Traffic.active["web"] {
		t.Error("web counts as unused, although nginx has ignored the reload")
	}
}
