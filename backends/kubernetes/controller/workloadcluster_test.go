package controller

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/kubetest"
)

// The kubeconfig of a workload cluster is in the Secret of 5-Spot's documents, in that of
// Cluster API, or where the oldest machine says.
func TestRemote_secrets(t *testing.T) {
	c := &controller{}
	c.env.Now = time.Now
	named := func(name, key string) *machine { return &machine{secret: secretKey{name, key}} }
	for _, tt := range []struct {
		name string
		list []*machine
		want []secretKey
	}{
		{"by the cluster", []*machine{{}}, []secretKey{{"kubeconfig-edge", "value"}, {"edge-kubeconfig", "value"}}},
		{"by a machine", []*machine{{}, named("a", "config"), named("b", "")}, []secretKey{{"a", "config"}}},
		{"without a key", []*machine{named("b", "")}, []secretKey{{"b", "value"}}},
	} {
		r := &remote{cluster: "edge", machines: &machines{site: &site{controller: c}}}
		r.set(tt.list)
		r.set(nil) // the Nodes of the last machine are torn down with the same credentials
		if diff := cmp.Diff(tt.want, r.secrets); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}

// TestRemote_newConnection has a connection that still ends when the next one begins. Without
// the machines, the next one would release all Nodes.
func TestRemote_newConnection(t *testing.T) {
	c := &controller{}
	c.env.Now = time.Now
	r := &remote{namespace: "x", machines: &machines{site: &site{controller: c}}}
	r.set([]*machine{{namespace: "x", name: "m", kata: true, ref: testRef("a"), active: true, node: "n"}})
	for _, name := range []string{"old", "new"} {
		d := newMachineDelivery(r, &site{controller: c, woken: make(chan struct{}, 1)})
		d.refresh(t.Context(), nil)
		if len(d.byNode["n"]) != 1 {
			t.Errorf("the %s connection does not know the machine", name)
		}
	}
}

// TestMachines_afterTheLast has a machine that is created when the connection to its cluster
// is about to end, because there was none for a long time.
func TestMachines_afterTheLast(t *testing.T) {
	c := &controller{}
	c.env.Now = time.Now
	p := &machines{site: &site{controller: c, log: slog.New(slog.DiscardHandler)}, all: map[string]*machine{}}
	p.table.row, p.table.same, p.table.wake = newMachine, sameMachine, func() {}
	old := &remote{machines: p, namespace: "x", cluster: "edge"}
	if !old.over() {
		t.Fatal("the connection without machines does not end")
	}
	p.remotes = map[string]*remote{"x/edge": old}
	ended, end := context.WithCancel(t.Context())
	end() // there is no cluster
	o := &machineObject{Spec: []byte(`{"clusterName":"edge","kata":{"kind":"Secret","name":"s"}}`)}
	o.Namespace, o.Name = "x", "m"
	if err := p.table.Replace([]any{o}, ""); err != nil {
		t.Fatal(err)
	}
	p.refresh(ended, nil)
	p.running.Wait()
	if p.remotes["x/edge"] == old {
		t.Error("the machine was given to the connection that ends")
	}
}

// TestRemote_kubeconfig has a Secret that cannot be read for a moment. Another one may be for
// another user or cluster.
func TestRemote_kubeconfig(t *testing.T) {
	secret := kubetest.Answer{Code: http.StatusOK, Body: `{"kind":"Secret","apiVersion":"v1","data":{"value":"eA=="}}`}
	api := kubetest.NewFake(kubetest.InOrder(kubetest.Refusal(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, "no", ""), secret))
	client, err := kubeclient.New(&rest.Config{Transport: api}, "", kubeclient.Options{Scheme: scheme()})
	if err != nil {
		t.Fatal(err)
	}
	r := &remote{machines: &machines{site: &site{client: client}}, namespace: "x", secrets: []secretKey{{"first", "value"}, {"second", "value"}}}
	if got, err := r.kubeconfig(t.Context()); err == nil {
		t.Errorf("while the first Secret is unknown: %s", got)
	}
	for code, reason := range map[int]metav1.StatusReason{http.StatusNotFound: metav1.StatusReasonNotFound, http.StatusForbidden: metav1.StatusReasonForbidden} {
		api.Say(kubetest.InOrder(kubetest.Refusal(code, reason, "no", ""), secret))
		if got, err := r.kubeconfig(t.Context()); string(got) != "x" {
			t.Errorf("after %d: %s, %v", code, got, err)
		}
	}
}

// A write that comes too late for the known state is no failure: it would raise an alert.
func TestSite_send_conflict(t *testing.T) {
	api := kubetest.NewFake(kubetest.InOrder(kubetest.Refusal(http.StatusConflict, metav1.StatusReasonConflict, "no", "")))
	client, err := kubeclient.New(&rest.Config{Transport: api}, "", kubeclient.Options{Scheme: scheme()})
	if err != nil {
		t.Fatal(err)
	}
	s := &site{client: client, controller: &controller{election: &election{now: time.Now, renewed: time.Now()}, metrics: newMetrics("")}}
	s.env.Now = time.Now
	wait := (*drift.Wait)(nil)
	if _, err := s.send(t.Context(), client.Group(corev1.SchemeGroupVersion).Put().Resource("nodes").Name("a"), "update", "nodes", "a"); !errors.As(err, &wait) {
		t.Errorf("got %v", err)
	}
	families, err := s.metrics.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "keel_controlplane_writes_total" {
			t.Errorf("counted: %v", f)
		}
	}
}

// A machine that was created again gets its own Events.
func TestMachineDelivery_machineCreatedAgain(t *testing.T) {
	d := newMachineDelivery(&remote{namespace: "x"}, &site{controller: &controller{}})
	d.reported["ScheduledMachine x/m"] = reasonConflict
	if d.own(nil); len(d.reported) > 0 {
		t.Errorf("still known: %v", d.reported)
	}
}

// Two names of clusters may lead to the same one. Each releases only the Nodes of its own
// machines: otherwise k0s would restart again and again.
func TestMachineDelivery_sameClusterTwice(t *testing.T) {
	m := &machine{namespace: "x", cluster: "edge", name: "m"}
	n := &node{marks: marks{ref: testRef("a").String(), owner: m.title()}}
	for cluster, released := range map[string]bool{"edge": true, "edge-2": false} {
		d := newMachineDelivery(&remote{namespace: "x", cluster: cluster}, &site{controller: &controller{}})
		if got := d.want("n", n); (got != n.stamp()) != released {
			t.Errorf("%s wants %+v", cluster, got)
		}
	}
}
