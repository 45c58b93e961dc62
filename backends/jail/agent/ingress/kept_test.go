package ingress

import (
	"fmt"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/acme"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/test/support/must"
)

func TestKept_keepsItsHostsFromTheCluster(t *testing.T) {
	s, _ := openStandalone(t)
	own := toWeb("site", "a.test")
	own.Spec.Aliases = []string{"*.b.test"}
	must.Get(s.Apply(t.Context(), own))

	node := &Controller{kept: func() (*desired, error) {
		return s.desired(func(string) (none manager.Backend, exists bool) { return none, false }), nil
	}}

	for host, isRefused := range map[string]bool{"A.test": true, "x.y.b.test": true, "*.x.b.test": true, "b.test": false, "*.a.test": false} {
		for assigned, servedAs := range map[string]string{"other": "site", "site": spareName("site")} {
			all := must.Get(node.withKept(&desired{Assignments: &clusterapi.Assignments{
				Ingresses: map[string]clusterapi.IngressAssignment{assigned: {Ingress: toWeb(assigned, host)}},
			}}))

			keepsHosts := fmt.Sprint(all.Ingresses[servedAs].Ingress.Spec.Hosts()) == "[a.test *.b.test]"
			if !all.isLocal(servedAs) || all.isLocal(assigned) || !keepsHosts || (all.refused[assigned] != nil) != isRefused {
				t.Errorf("beside %s for %s: got %+v, refused: %v", assigned, host, all.Ingresses, all.refused)
			}

			listed := must.Get(s.List(clusterapi.IngressReport{States: map[string]clusterapi.IngressState{servedAs: {Generation: 1, Ready: true}}}))
			if len(listed) != 1 || !listed[0].Ready {
				t.Errorf("beside %s: got %+v", assigned, listed)
			}
		}
	}

	spare := spareName("site")
	all := must.Get(node.withKept(&desired{Assignments: &clusterapi.Assignments{Ingresses: map[string]clusterapi.IngressAssignment{
		"site": {Ingress: toWeb("site", "c.test")},
		spare:  {Ingress: toWeb(spare, "d.test")},
	}}}))

	if host := all.Ingresses[spare].Ingress.Spec.Host; host != "a.test" || !all.isLocal(spare) {
		t.Errorf("an Ingress of the cluster has displaced root's: got %s", host)
	}
}

// nginx has one upstream for each name, so a Service would otherwise get the requests for root's jail.
func TestRoutes_toAJailAndToAServiceHaveDifferentNames(t *testing.T) {
	declared := []apijail.Route{{Backend: apijail.Backend{Service: "web", Port: 80}}}

	toJail, _ := routeToJails(declared, nil)
	toService, _ := new(Controller).resolve(declared, nil)

	if toJail[0].Service == toService[0].Service {
		t.Errorf("both are named %s", toJail[0].Service)
	}
}

func TestDescribe_reportsAFailedOrder(t *testing.T) {
	if !describe(site{}, acme.Status{LastError: "no CA"}, nil, time.Now()).OrderFailed {
		t.Error("no other node would take over")
	}
}
