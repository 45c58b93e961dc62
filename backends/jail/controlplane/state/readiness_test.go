package state

import (
	"fmt"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestGoodReplica_isAskedWhatItHasPassed(t *testing.T) {
	site := new(Ingress)
	site.Document.Spec.Backend = apijail.Backend{Service: "web", Port: 80}
	s := &State{Ingresses: map[string]*Ingress{"site": site}, requirements: CurrentRequirements()}

	for want, proof := range map[string]*PassedProbe{"&{/ ": nil, "<nil>": {}, "&{/old ": {Request: &apijail.HTTPGetAction{Path: "/old"}}} {
		web := &Service{Revisions: []RevisionRecord{{ID: 1, Rollout: Rollout{Revision: 1}, PassedProbe: proof}}}
		web.Document.Metadata.Name = "web"
		web.Document.Spec.Port = 80
		web.Rollout.Good = 1

		if got := fmt.Sprint(s.GoodReplica(web, 0).Document.Spec.ReadinessProbe.HTTPGet); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}

		if web.PassedProbeOf(1) != proof || web.PassedProbeOf(2) != nil {
			t.Error("a proof does not stay with its template")
		}
	}
}

func TestDefaultProbe_asksForThePageBeforeTheIngressExists(t *testing.T) {
	var record ServiceRecord
	record.Document.Spec.Port = 80
	record.Document.Spec.UpdateHTTPGet = &apijail.HTTPGetAction{Port: 80, Host: "shop.test"}

	if got := new(State).defaultProbe(&record); got.HTTPGet != record.Document.Spec.UpdateHTTPGet {
		t.Errorf("got %+v", got)
	}
}
