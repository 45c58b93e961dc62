package permission

import (
	"net/netip"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestCheckBackend(t *testing.T) {
	for _, tt := range []struct {
		restrict, entry     string
		forRoot, forCluster bool
	}{
		{RestrictCluster, "192.0.2.9:81", true, false},
		{RestrictCluster, "192.0.2.9:80", true, true},
		{RestrictCluster, "192.0.2.0/24", true, true},
		{RestrictAll, "192.0.2.8", false, false},
		{RestrictAll, "192.0.2.8/31:80", true, true},
		{RestrictNone, "192.0.2.8", true, true},
	} {
		p := Policy{Restrict: tt.restrict, Backends: []string{tt.entry}}
		backend := netip.MustParseAddrPort("192.0.2.9:80")

		if p.Validate() != nil || (p.CheckBackend(backend, false) == nil) != tt.forRoot || (p.CheckBackend(backend, true) == nil) != tt.forCluster {
			t.Errorf("%+v does not hold", tt)
		}
	}

	for _, entry := range []string{"printer", "192.0.2.9:", "192.0.2.9:0", "192.0.2.9:65536"} {
		if (Policy{Backends: []string{entry}}).Validate() == nil {
			t.Errorf("%s is accepted", entry)
		}
	}
}

func TestCheckSandbox_exemptsOnlyNginxAndItsSurgeReplica(t *testing.T) {
	for _, tt := range []struct {
		metadata apijail.Metadata
		want     bool
	}{
		{apijail.Metadata{Name: "ingress"}, true},
		{apijail.Metadata{Name: "any", Labels: map[string]string{apijail.SurgeLabel: "ingress"}}, true},
		{apijail.Metadata{Name: "any", Labels: map[string]string{apijail.SurgeLabel: "ingress", "cluster": "a"}}, false},
		{apijail.Metadata{Name: "any", Labels: map[string]string{apijail.SurgeLabel: "web"}}, false},
	} {
		j := &apijail.Jail{Metadata: tt.metadata}
		j.Spec.SecurityContext.Sysctls = []apijail.Sysctl{{Name: "net.ipv4.tcp_notsent_lowat"}}

		if err := (Policy{}).CheckSandbox(j); (err == nil) != tt.want {
			t.Errorf("%+v: got %v", tt.metadata, err)
		}
	}
}
