package kubemanifests

import (
	"errors"
	"net/http"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// code returns the HTTP code of an error, 0 for nil, and -1 without a response.
func code(err error) int {
	var status *kubetest.StatusError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &status):
		return status.Code
	}
	return -1
}

// event returns an Event about a NodeConfig.
func event(name string) object {
	return object{
		"apiVersion": "v1", "kind": "Event", "metadata": object{"name": name},
		"involvedObject": object{"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "name": "motd"},
		"reason":         "Changed", "type": "Normal", "reportingComponent": "keel-node-agent", "reportingInstance": "n1", "action": "Run",
		"firstTimestamp": "2026-10-15T12:00:00Z", "lastTimestamp": "2026-10-15T12:00:00Z", "count": 1,
	}
}

func TestRBAC_leastPrivilege(t *testing.T) {
	s := deploy(t)
	nodeConfig(t, s, "rbac")
	c := agent(t, s, "rbac-1")
	const one, core, data = nodeConfigs + "/rbac", "/api/v1", "/api/v1/namespaces/keel-system"
	spec := object{"spec": object{"suspend": true}}
	tests := []struct {
		method, path string
		body         any
		want         int
	}{
		{http.MethodGet, nodeConfigs, nil, 0},
		{http.MethodGet, one, nil, 0},
		{http.MethodPatch, one + "/status", entries(object{"rbac-1": node("")}), 0},
		{http.MethodGet, nodeStates, nil, 0},
		{http.MethodGet, nodeStates + "?fieldSelector=metadata.name%3Drbac-1", nil, 0},
		{http.MethodPost, nodeStates, nodeState("rbac-1"), 0},
		{http.MethodGet, nodeStates + "/rbac-1", nil, 0},
		{http.MethodPatch, nodeStates + "/rbac-1", object{}, 0},
		{http.MethodPatch, nodeStates + "/rbac-1/status", configs(object{"rbac": node("")}), 0},
		{http.MethodGet, core + "/nodes/rbac-1", nil, 0},
		{http.MethodGet, core + "/nodes?fieldSelector=metadata.name%3Drbac-1", nil, 0},
		{http.MethodGet, core + "/nodes?watch=true&timeoutSeconds=1&fieldSelector=metadata.name%3Drbac-1", nil, 0},
		{http.MethodGet, core + "/namespaces/kube-system", nil, 0},
		{http.MethodGet, "/version", nil, 0},
		{http.MethodGet, data + "/configmaps?fieldSelector=metadata.name%3Dsite", nil, 0},
		{http.MethodGet, data + "/configmaps?watch=true&timeoutSeconds=1&fieldSelector=metadata.name%3Dsite", nil, 0},
		{http.MethodGet, data + "/secrets?fieldSelector=metadata.name%3Ddb", nil, 0},
		{http.MethodGet, data + "/secrets?watch=true&timeoutSeconds=1&fieldSelector=metadata.name%3Ddb", nil, 0},
		{http.MethodPost, core + "/namespaces/default/events", event("rbac"), 0},
		{http.MethodPatch, core + "/namespaces/default/events/rbac", object{"count": 2}, 0},

		{http.MethodPatch, one, spec, 403},
		{http.MethodPut, one, document("rbac", object{"type": "file"}), 403},
		{http.MethodPut, one + "/status", document("rbac", object{"type": "file"}), 403},
		{http.MethodDelete, one, nil, 403},
		{http.MethodDelete, nodeConfigs, nil, 403},
		{http.MethodPost, nodeConfigs, document("rbac-2", object{"type": "file"}), 403},
		{http.MethodPut, nodeStates + "/rbac-1", nodeState("rbac-1"), 403},
		{http.MethodDelete, nodeStates + "/rbac-1", nil, 403},
		{http.MethodDelete, nodeStates, nil, 403},
		{http.MethodPatch, core + "/nodes/rbac-1", object{"metadata": object{"labels": object{"a": "b"}}}, 403},
		{http.MethodPatch, core + "/nodes/rbac-1/status", object{}, 403},
		{http.MethodGet, core + "/namespaces", nil, 403},
		{http.MethodGet, core + "/namespaces/default", nil, 403},
		{http.MethodGet, core + "/secrets", nil, 403},
		{http.MethodGet, core + "/namespaces/kube-system/secrets", nil, 403},
		{http.MethodGet, core + "/namespaces/kube-system/secrets/db", nil, 403},
		{http.MethodGet, core + "/namespaces/kube-system/configmaps", nil, 403},
		{http.MethodGet, core + "/namespaces/default/secrets", nil, 403},
		{http.MethodPost, data + "/secrets", object{"metadata": object{"name": "made"}}, 403},
		{http.MethodPost, data + "/configmaps", object{"metadata": object{"name": "made"}}, 403},
		{http.MethodPatch, data + "/configmaps/site", object{"data": object{"a": "b"}}, 403},
		{http.MethodGet, core + "/namespaces/default/events", nil, 403},
		{http.MethodDelete, core + "/namespaces/default/events/rbac", nil, 403},
		{http.MethodPost, core + "/namespaces/kube-system/events", event("rbac"), 403},
		{http.MethodPost, data + "/events", event("rbac"), 403},
		{http.MethodDelete, core + "/nodes/rbac-1", nil, 403},
		{http.MethodPost, data + "/pods", object{"metadata": object{"name": "made"}}, 403},
		{http.MethodPost, data + "/pods/x/exec", object{}, 403},
		{http.MethodPatch, "/apis/apps/v1/namespaces/keel-system/daemonsets/keel-node-agent", object{}, 403},
		{http.MethodPatch, "/apis/rbac.authorization.k8s.io/v1/clusterroles/keel-node-agent", object{}, 403},
		{http.MethodGet, core + "/pods", nil, 403},
		{http.MethodPost, core + "/namespaces/keel-system/serviceaccounts/keel-node-agent/token", object{}, 403},
	}
	for _, tt := range tests {
		if err := s.Do(t.Context(), c, tt.method, tt.path, tt.body, nil); code(err) != tt.want {
			t.Errorf("%s %s: %v, want %d", tt.method, tt.path, err, tt.want)
		}
	}
	// Permission for the status does not cover other fields in the patch.
	body := object{"spec": object{"suspend": true}, "metadata": object{"labels": object{"a": "b"}, "finalizers": []string{"a.b/c"}}}
	if err := patchStatus(t, s, c, "rbac", body); err != nil {
		t.Error(err)
	}
	var nc struct {
		Metadata metav1.ObjectMeta
		Spec     object
	}
	if err := s.Do(t.Context(), s.Admin(), http.MethodGet, one, nil, &nc); err != nil {
		t.Fatal(err)
	}
	if nc.Metadata.Generation != 1 || len(nc.Metadata.Labels)+len(nc.Metadata.Finalizers) != 0 || nc.Spec["suspend"] != nil {
		t.Errorf("a patch of the status changed %+v, %v", nc.Metadata, nc.Spec)
	}
}

// A Role with resourceNames, as in docs/reference, allows listing and watching a single
// object by name.
func TestRBAC_singleConfigMaps(t *testing.T) {
	s := deploy(t)
	ns := s.Namespace(t, "single")
	s.Kubectl(t, "", "create", "configmap", "site", "-n", ns)
	s.Kubectl(t, "", "create", "configmap", "other", "-n", ns)
	s.Kubectl(t, "", "create", "role", "data", "-n", ns, "--verb=get,list,watch", "--resource=configmaps", "--resource-name=site")
	s.Kubectl(t, "", "create", "rolebinding", "data", "-n", ns, "--role=data", "--serviceaccount=keel-system:keel-node-agent")
	c := agent(t, s, "single-1")
	path := "/api/v1/namespaces/" + ns + "/configmaps"
	await.Until(t, "the Role is in effect", func() bool { return s.Do(t.Context(), c, http.MethodGet, path+"/site", nil, nil) == nil })
	for query, want := range map[string]int{
		"?fieldSelector=metadata.name%3Dsite":                                 0,
		"?fieldSelector=metadata.name%3Dsite&watch=true&timeoutSeconds=1":     0,
		"?fieldSelector=metadata.name%3Dother":                                403,
		"?fieldSelector=metadata.name%3Dother&watch=true&timeoutSeconds=1":    403,
		"?fieldSelector=metadata.name%21%3Dother&watch=true&timeoutSeconds=1": 403,
		"":       403,
		"/other": 403,
	} {
		if err := s.Do(t.Context(), c, http.MethodGet, path+query, nil, nil); code(err) != want {
			t.Errorf("GET %s%s: %v, want %d", path, query, err, want)
		}
	}
}
