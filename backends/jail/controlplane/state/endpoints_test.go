package state

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// readyService has one ready replica, on node a.
func readyService() (*State, *Service) {
	s := twoNodes()
	s.SaveService(ServiceRecord{Document: apijail.Service{
		Metadata: apijail.Metadata{Name: "web"},
		Spec:     apijail.ServiceSpec{Replicas: 1, Port: 80},
	}})

	replica := s.Services["web"].Replica(0)
	replica.Node = "a"
	s.SaveJail(replica)
	s.SetReport(s.Nodes["a"], reportOf(replica, jailapi.JailStatus{Ready: true, Address: "10.0.0.2"}))

	return s, s.Services["web"]
}

func TestEndpoints_leaveOutWhatMustGetNoTraffic(t *testing.T) {
	for what, spoil := range map[string]func(*Node, *Jail){
		"a deletion": func(_ *Node, j *Jail) { j.Deleting = true },
		"a revoked node": func(n *Node, _ *Jail) {
			n.Status = clusterapi.Dead
			n.Revoked = true
		},
		"a lost node": func(n *Node, _ *Jail) {
			n.Status = clusterapi.Dead
			n.Lost = true
		},
		"a foreign address": func(n *Node, j *Jail) {
			clear(n.Serving)
			n.Report = reportOf(j, jailapi.JailStatus{Ready: true, Address: "169.254.169.254"})
		},
	} {
		s, service := readyService()
		expect(t, "before", len(s.Endpoints(service).Replicas), 1)

		spoil(s.Nodes["a"], service.Replicas[0])
		got := s.Endpoints(service)
		expect(t, what, len(got.Replicas)+len(got.Standby)+len(got.Addresses), 0)
	}
}

func TestEndpoints_keepTheReplicasOfAnUnreachableNode(t *testing.T) {
	s, service := readyService()
	s.SetStatus(s.Nodes["a"], clusterapi.Dead)

	expect(t, "ready", len(s.ReadyEndpoints(service)), 0)
	expect(t, "in rotation", len(s.Endpoints(service).Replicas), 1)
	expect(t, "may serve", s.MayServe(service.Replicas[0]), true)
}
