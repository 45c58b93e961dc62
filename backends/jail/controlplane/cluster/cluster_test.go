package cluster

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func contains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %v, want %s", got, want)
	}
}

func second[T any](_ T, err error) error { return err }

func TestAddresses(t *testing.T) {
	s := simulate(255) // all subnets but that of the services
	for i, want := range []string{"10.0.131.0/24", "10.0.22.0/24", "10.0.169.0/24", "10.0.60.0/24", "10.0.207.0/24"} {
		contains(t, s.hosts[i].subnet, want)
	}
	contains(t, second(s.join("another")), "no free subnet")
	for name, want := range map[string]string{"web": ".145:", "db": ".195:", "hugo-site": ".112:"} {
		must.Get(s.Services().Apply(serviceDoc(name, 0, "v1")))
		contains(t, must.Get(s.Services().Get(name)).Address, want)
	}
	for i := range 250 {
		must.Get(s.Services().Apply(serviceDoc(fmt.Sprint("s", i), 0, "v1")))
	}
	contains(t, second(s.Services().Apply(serviceDoc("another", 0, "v1"))), "no free address")
}

func TestPlacement_explainsPending(t *testing.T) {
	ports := []apijail.Port{{HostPort: 80}}
	for want, edit := range map[string]func(*apijail.Jail, *clusterapi.Image){
		"insufficient cpu":    func(j *apijail.Jail, _ *clusterapi.Image) { j.Spec.Resources.CPU = "16" },
		"insufficient memory": func(j *apijail.Jail, _ *clusterapi.Image) { j.Spec.Resources.Memory = "17G" },
		"host port in use":    func(j *apijail.Jail, _ *clusterapi.Image) { j.Spec.Ports = ports },
		"address outside":     func(j *apijail.Jail, _ *clusterapi.Image) { j.Spec.Network.Address = "10.0.1.5/24" },
		"an unmanaged jail":   func(j *apijail.Jail, _ *clusterapi.Image) { j.Metadata.Name = "local" },
		"wrong platform":      func(_ *apijail.Jail, i *clusterapi.Image) { i.Platform = "freebsd/amd64" },
		"image not imported":  func(_ *apijail.Jail, i *clusterapi.Image) { i.Local = "base/x" },
	} {
		s := simulate(1)
		s.hosts[0].report.Jails = map[string]clusterapi.JailState{"local": {Ports: ports, Status: jailapi.JailStatus{Limits: jailapi.Limits{CPU: "1"}}}}
		s.beat(s.hosts[0], false)
		s.Tick(0)
		doc, image := serviceDoc("app", 1, "v1")
		j := doc.Replica(0)
		edit(&j, &image)
		must.Get(s.Jails().Apply(&j, image, "", false))
		contains(t, must.Get(s.Jails().Get(j.Metadata.Name)).Message, "no node fits: "+want)
	}
}

func TestJailForANamedNode_needsAnAddressOfItsSubnet(t *testing.T) {
	s := simulate(1)
	doc, image := serviceDoc("app", 1, "v1")
	j := doc.Replica(0)

	j.Spec.Network.Address = "10.0.1.5/24"
	contains(t, second(s.Jails().Apply(&j, image, "node-1", false)), "outside 10.0.131.0/24")

	j.Spec.Network.Address = "10.0.131.5/24"
	must.Get(s.Jails().Apply(&j, image, "node-1", false))
}

func TestRollingUpdate(t *testing.T) {
	s := simulate(3)
	must.Get(s.Services().Apply(serviceDoc("web", 3, "v1")))
	s.run(5)
	immutable, image := serviceDoc("web", 3, "v2")
	immutable.Spec.UpdateStrategy = ""
	contains(t, second(s.Services().Apply(immutable, image)), "cannot change")
	for _, version := range []string{"bad", "v2"} {
		must.Get(s.Services().Apply(serviceDoc("web", 3, version)))
		for range 40 {
			if s.run(1); len(s.monitor.Network().Services["web"].Replicas) < 3 {
				t.Fatalf("%s: capacity dropped: %+v", version, s.Services().List())
			}
		}
		if status := must.Get(s.Services().Get("web")); status.Converged != (version == "v2") {
			t.Errorf("%s: %+v", version, status)
		}
	}
}

func TestOutage_movesNothing(t *testing.T) {
	for _, restart := range []bool{true, false} {
		s := simulate(3)
		must.Get(s.Services().Apply(serviceDoc("web", 3, "v1")))
		if s.run(5); restart {
			s.restart()
		}
		for _, h := range s.hosts {
			h.cut = true
		}
		s.run(30)
		generation := s.state.Jails["web-0"].Generation
		for _, h := range s.hosts {
			h.cut = false
			s.run(1)
		}
		if s.run(10); s.state.Jails["web-0"].Generation != generation {
			t.Errorf("restart %t: a replica was replaced", restart)
		}
		contains(t, s.running(), "web-0:node-1 web-1:node-2 web-2:node-3")
	}
}

func TestOlderStore_deletesNothingUntilAccepted(t *testing.T) {
	s := simulate(2)
	backup := maps.Clone(s.disk)
	must.Get(s.Services().Apply(serviceDoc("db", 1, "v1")))
	must.Get(s.Services().Apply(serviceDoc("web", 1, "v1")))
	s.run(5)
	s.restore(backup)
	s.run(10)
	must.Get(s.Services().Apply(serviceDoc("web", 1, "v1")))
	s.run(10)
	contains(t, s.running(), "map[db-0:node-1 web-0:node-2]")
	must.Get(s.Nodes().Approve("node-1"))
	must.Get(s.Nodes().Approve("node-2"))
	s.run(5)
	contains(t, s.running(), "map[web-0:node-2]")
}

func TestOlderStore_leavesVirtualIPsOnNodesWithoutNewJails(t *testing.T) {
	s := simulate(2)
	backup := maps.Clone(s.disk)
	must.Get(s.Services().Apply(serviceDoc("web", 1, "v1")))
	s.run(5)
	s.restore(backup)
	s.run(10)
	contains(t, s.running(), "map[web-0:node-1]")
	contains(t, s.hosts[1].network.Services, "web:")
	must.Get(s.Nodes().Approve("node-2"))
	s.run(3)
	contains(t, s.hosts[1].network.Services, "map[]")
}

func TestDrain_leavesVolumes(t *testing.T) {
	s := simulate(2)
	must.Get(s.Services().Apply(serviceDoc("db", 1, "v1")))
	must.Get(s.Services().Apply(serviceDoc("web", 2, "v1")))
	s.run(5)
	must.Get(s.Nodes().Drain("node-1"))
	s.run(20)
	contains(t, s.running(), "map[db-0:node-1 web-0:node-2 web-1:node-2]")
	contains(t, second(s.Nodes().Remove("node-1", true)), "is Alive")
	s.hosts = s.hosts[1:]
	s.run(5)
	must.Get(s.Nodes().Remove("node-1", true))
	s.run(5)
	contains(t, s.running(), "db-0:node-2")
}

func TestRemoveNode_tellsTheNodeWhenItReturns(t *testing.T) {
	s := simulate(2)
	s.run(5)
	s.hosts = s.hosts[1:]
	s.run(10)
	must.Get(s.Nodes().Remove("node-1", true))

	returned := pki.Peer{Name: "node-1", Role: clusterapi.RoleNode, Key: make([]byte, 32)}
	contains(t, s.Identities().Authenticate(returned), "was removed")
}

func TestDeleteJail_waitsForItsNode(t *testing.T) {
	s := simulate(2)
	doc, image := serviceDoc("app", 1, "v1")
	must.Get(s.Jails().Apply(new(doc.Replica(0)), image, "node-2", false))
	contains(t, second(s.Services().Apply(doc, image)), "has the name of a replica")
	s.run(1) // the node starts it, but has not reported that
	s.hosts[1].cut = true
	must.Do(s.Jails().Delete("app-0", ""))
	s.run(10)
	contains(t, must.Get(s.Jails().Get("app-0")).Phase, "Deleting")
	s.hosts[1].cut = false
	s.run(3)
	contains(t, second(s.Jails().Get("app-0")), "has no jail")
}

func TestJoin(t *testing.T) {
	s, now := simulate(1), time.Now()
	must.Do(s.Identities().AddToken("hunter2", "", clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour}, now))
	address := netip.MustParseAddrPort("192.0.2.9:1")
	for _, tt := range []struct {
		secret, name string
		after        time.Duration
		want         string
	}{
		{"guess", "a", 0, "invalid"}, {"hunter2", "a", time.Hour, "expired"}, {"hunter2", "node-1", 0, "belongs to another node"},
		{"hunter2", "a", 0, "<nil>"}, {"hunter2", "a", 0, "<nil>"}, {"hunter2", "b", 0, "used"},
	} {
		_, _, err := s.Join(clusterapi.JoinRequest{Secret: tt.secret, Name: tt.name, PublicKey: bytes.Repeat([]byte{1}, 32), NodeInfo: clusterapi.NodeInfo{Address: address}}, now.Add(tt.after))
		contains(t, err, tt.want)
	}
	if strings.Contains(fmt.Sprintf("%s", s.Journal().TakeWrites()), "hunter2") {
		t.Error("the secret was stored")
	}
	contains(t, second(s.Heartbeats().Receive("node-1", clusterapi.Heartbeat{Address: address})), "belongs to node a")
}

func TestDrain_withRoomForOneReplica(t *testing.T) {
	s := simulate(3)
	doc, image := serviceDoc("web", 2, "v1")
	doc.Spec.Template.Ports = []apijail.Port{{HostPort: 80}}
	must.Get(s.Services().Apply(doc, image))
	s.run(5)
	must.Get(s.Nodes().Drain("node-1"))
	s.run(30)
	contains(t, s.running(), "map[web-0:node-3 web-1:node-2]")
}

func TestJoin_usedTokenCannotRestoreRevokedKey(t *testing.T) {
	s, now := simulate(0), time.Now()
	join := func(secret string) error {
		_, _, err := s.Join(clusterapi.JoinRequest{Secret: secret, Name: "alice", PublicKey: bytes.Repeat([]byte(secret), 32)}, now)
		return err
	}
	for _, secret := range []string{"a", "b"} {
		must.Do(s.Identities().AddToken(secret, "", clusterapi.TokenRequest{Role: clusterapi.RoleOperator, TTL: time.Hour}, now))
		must.Do(join(secret))
		must.Get(s.Identities().Revoke("alice"))
	}
	contains(t, join("b"), "is revoked")
	contains(t, join("a"), "used")
}

func TestRevoke_includesTheTokensOfAnOperator(t *testing.T) {
	s, request := simulate(0), clusterapi.TokenRequest{Role: clusterapi.RoleOperator, TTL: time.Hour}
	for _, name := range []string{"alice", "mallory"} {
		s.Identities().Set(clusterapi.Identity{Name: name})
		must.Do(s.Identities().AddToken(name, name, request, time.Now()))
	}
	must.Get(s.Identities().Revoke("mallory"))
	contains(t, s.Identities().AddToken("late", "mallory", request, time.Now()), "is revoked")
	s.reconcile()
	if s.restart(); len(s.Identities().Tokens()) != 1 || s.Identities().Tokens()[0].CreatedBy != "alice" {
		t.Errorf("got %v", s.Identities().Tokens())
	}
}

func TestRollback_leavesUntouchedReplicasAlone(t *testing.T) {
	s := simulate(3)
	must.Get(s.Services().Apply(serviceDoc("db", 3, "v1")))
	s.run(5)
	before := s.state.Jails["db-2"].Generation
	for _, version := range []string{"bad", "v1"} {
		must.Get(s.Services().Apply(serviceDoc("db", 3, version)))
		s.run(30)
	}
	if status := must.Get(s.Services().Get("db")); !status.Converged || s.state.Jails["db-2"].Generation != before {
		t.Errorf("db-2 was replaced, or the rollback is incomplete: %+v", status)
	}
}
