package ingress

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/acme"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/test/support/must"
)

func TestKept_releasesOnlyTheHostsOfTheCluster(t *testing.T) {
	s, _ := openStandalone(t)
	own := toWeb("site", "a.test")
	own.Spec.Aliases = []string{"b.test"}
	own.Spec.Redirects = []apijail.Redirect{{From: "a.test", Hostname: "b.test"}}
	must.Get(s.Apply(t.Context(), own))

	for assigned, servedAs := range map[string]string{"other": "site", "site": spareName("site")} {
		cluster := &desired{Assignments: &clusterapi.Assignments{
			Ingresses: map[string]clusterapi.IngressAssignment{assigned: {Ingress: toWeb(assigned, "A.test")}},
		}}

		s.node = &Controller{kept: func() (*desired, error) {
			return s.desired(func(string) (none manager.Backend, exists bool) { return none, false }), nil
		}}
		s.node.desired.Store(cluster)

		all := must.Get(s.node.withKept(cluster))
		if !all.isLocal(servedAs) || all.isLocal(assigned) || fmt.Sprint(all.Ingresses[servedAs].Ingress.Spec.Hosts()) != "[b.test]" {
			t.Errorf("beside %s: got %+v", assigned, all.Ingresses)
		}

		if left := all.Ingresses[servedAs].Ingress.Spec.Redirects; len(left) > 0 {
			t.Errorf("beside %s: the redirects %v would make the Ingress invalid", assigned, left)
		}

		listed := must.Get(s.List(clusterapi.IngressReport{States: map[string]clusterapi.IngressState{servedAs: {Generation: 1, Ready: true}}}))
		if len(listed) != 1 || !listed[0].Ready || !strings.HasSuffix(listed[0].Message, "taken over a.test") {
			t.Errorf("beside %s: got %+v", assigned, listed)
		}
	}
}

func TestDescribe_reportsAFailedOrder(t *testing.T) {
	if !describe(site{}, acme.Status{LastError: "no CA"}, nil, time.Now()).OrderFailed {
		t.Error("no other node would take over")
	}
}
