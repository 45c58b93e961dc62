package controlplane

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const missingPeer = "127.0.0.1:1"

func freeAddress() string {
	listener := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	must.Do(listener.Close())

	return listener.Addr().String()
}

// startWithMissingPeer starts the first of two control planes on etcd.
func startWithMissingPeer(t *testing.T, others ...string) *fixture {
	endpoints := []string{parts.StartEtcd(t)}

	return start(t, func(s *settings) {
		s.Store = "etcd"
		s.EtcdEndpoints = endpoints
		s.Addr = freeAddress()
		s.Advertise = append([]string{s.Addr, missingPeer}, others...)
	})
}

func (f *fixture) awaitMembers(want string) {
	f.Helper()

	f.eventually(func() error {
		var health clusterapi.Health
		must.Do(f.operator.Call(f.Context(), jailapi.GetClusterHealth, "", nil, &health))

		var statuses []string
		for _, member := range health.Members {
			statuses = append(statuses, member.Kind+" "+member.Status)
		}

		if strings.Join(statuses, ", ") != want {
			return fmt.Errorf("got %+v, want %s", health.Members, want)
		}

		return nil
	})
}

func TestHealth_ofASingleControlPlane(t *testing.T) {
	// After a restore, the settings still name the lost control planes.
	f := start(t, func(s *settings) {
		s.Addr = freeAddress()
		s.Advertise = []string{s.Addr, missingPeer}
	})

	f.awaitMembers("controlplane Leader")
}

func TestHealth_namesEachMember(t *testing.T) {
	address := freeAddress()
	leader := startWithMissingPeer(t, address)

	follower := newFixture(t, func(s *settings) {
		s.Store = "etcd"
		s.EtcdEndpoints = leader.settings.EtcdEndpoints
		s.Addr = address
	})

	stopped := make(chan error, 1)
	go func() { stopped <- follower.serve(t.Context(), follower) }()
	t.Cleanup(func() { must.Do(<-stopped) })

	leader.awaitMembers("controlplane Leader, controlplane Down, controlplane Follower, etcd Leader")

	if _, err := follower.settings.fetchExport(t.Context()); err != nil {
		t.Errorf("no export from a follower: %v", err)
	}

	etcd := must.Get(clientv3.New(clientv3.Config{Endpoints: leader.settings.EtcdEndpoints}))
	must.Get(etcd.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.2:1"}))
	must.Do(etcd.Close())

	// Without its connection to etcd, the follower could not take over.
	must.Do(follower.Close())
	leader.awaitMembers("controlplane Leader, controlplane Down, controlplane Down, etcd Leader, etcd Down")
}

func TestProbe_isOnlyForControlPlanes(t *testing.T) {
	res := must.Get(start(t).operator.Do(t.Context(), http.MethodGet, probePath, nil))
	must.Do(res.Body.Close())

	if res.StatusCode != http.StatusForbidden {
		t.Errorf("got %s", res.Status)
	}
}
