package kubemanifests

import (
	"fmt"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// ready is a condition as the controller writes it.
var ready = object{"type": "Ready", "status": "True", "reason": "Applied", "message": "", "lastTransitionTime": "2026-10-15T12:00:00Z", "observedGeneration": 1}

// summary returns a status with counts of nodes that are ready.
func summary(nodes int) object {
	return object{"status": object{"counts": object{"matched": nodes, "ready": nodes, "failed": 0, "pending": 0}}}
}

// controlplane returns a client with the token of a controller's pod.
func controlplane(t *testing.T, s *kubetest.Server, node string) *rest.Config {
	t.Helper()
	s.Kubectl(t, "", "apply", "-k", "controller")
	s.Node(t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}})
	c := s.WithToken(s.NodeToken(t, "keel-system", "keel-controlplane", node))
	await.Until(t, "the controller has its permissions", func() bool {
		return s.Do(t.Context(), c, http.MethodPatch, nodeConfigs+"/"+node+"/status?dryRun=All", summary(1), nil) == nil
	})
	return c
}

// The controller summarizes results, but cannot write one. It is not root on the nodes: it
// cannot write a NodeConfig.
func TestPolicy_theControllerSummarizes(t *testing.T) {
	s := deploy(t)
	nodeConfig(t, s, "sum")
	if err := patchStatus(t, s, s.Admin(), "sum", entries(object{"sum": node("mine"), "gone": node(""), "left": node("theirs")})); err != nil {
		t.Fatal(err)
	}
	c := controlplane(t, s, "sum")
	const entry = "status.nodes: the controller may remove entries"
	for _, tt := range []struct {
		name string
		body object
		want string // empty: allowed
	}{
		{"counts", summary(2), ""},
		{"conditions", object{"status": object{"conditions": []object{ready}}}, ""},
		{"a removal", entries(object{"gone": nil}), ""},
		{"a removal of nothing", entries(object{"gone": nil}), ""},
		{"a new entry", entries(object{"gone": node("")}), entry},
		{"a changed entry", entries(object{"left": object{"lastResult": "error"}}), entry},
		{"an entry of its own node", entries(object{"sum": object{"message": "forged"}}), entry},
		{"a removal beside a change", entries(object{"sum": nil, "left": object{"message": "forged"}}), entry},
		{"the current generation", object{"status": object{"observedGeneration": 1}}, ""},
		{"a future generation", object{"status": object{"observedGeneration": 2}}, "must be the generation of the NodeConfig"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := patchStatus(t, s, c, "sum", tt.body)
			if tt.want != "" {
				expectRejected(t, err, http.StatusForbidden, tt.want)
			} else if err != nil {
				t.Error(err)
			}
		})
	}
	if got := statusOf(t, s, "sum"); len(got.Nodes) != 2 || got.Nodes["sum"].Message != "mine" || got.Nodes["left"].Message != "theirs" || got.ObservedGeneration == nil || *got.ObservedGeneration != 1 {
		t.Errorf("got %+v", got)
	}
	for _, path := range []string{nodeConfigs, nodeStates, "/api/v1/nodes"} {
		for _, query := range []string{"", "?watch=true&timeoutSeconds=1"} {
			if err := s.Do(t.Context(), c, http.MethodGet, path+query, nil, nil); err != nil {
				t.Errorf("GET %s%s: %v", path, query, err)
			}
		}
	}
	for _, tt := range []struct {
		method, path string
		body         any
	}{
		{http.MethodPatch, nodeConfigs + "/sum", object{"spec": object{"suspend": true}}},
		{http.MethodPut, nodeConfigs + "/sum", document("sum", object{"type": "file"})},
		{http.MethodPut, nodeConfigs + "/sum/status", document("sum", object{"type": "file"})},
		{http.MethodPost, nodeConfigs, document("sum-2", object{"type": "file"})},
		{http.MethodDelete, nodeConfigs + "/sum", nil},
		{http.MethodPost, nodeStates, nodeState("sum")},
		{http.MethodPatch, nodeStates + "/sum/status", configs(object{"sum": node("")})},
	} {
		if err := s.Do(t.Context(), c, tt.method, tt.path, tt.body, nil); code(err) != http.StatusForbidden {
			t.Errorf("%s %s: %v, want %d", tt.method, tt.path, err, http.StatusForbidden)
		}
	}
}

// The policy stays within the server's cost budget with the maximum number of entries.
func TestPolicy_controllerCostBudget(t *testing.T) {
	s := deploy(t)
	nodeConfig(t, s, "sum-many")
	all := object{}
	for i := range 5000 {
		all[fmt.Sprint("n", i)] = object{"lastRunTime": "2026-10-15T12:00:00Z", "lastResult": "success"}
	}
	if err := patchStatus(t, s, s.Admin(), "sum-many", entries(all)); err != nil {
		t.Fatal(err)
	}
	c := controlplane(t, s, "sum-many")
	body := summary(4999)
	body["status"].(object)["nodes"] = object{"n7": nil}
	if err := patchStatus(t, s, c, "sum-many", body); err != nil {
		t.Fatal(err)
	}
	if got := len(statusOf(t, s, "sum-many").Nodes); got != 4999 {
		t.Errorf("%d entries, want 4999", got)
	}
}
