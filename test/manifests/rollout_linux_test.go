package manifests

import (
	"errors"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestGrants_onlyTheControllerWritesThem(t *testing.T) {
	const name, states = "grants", "/apis/keel.tlspu.io/v1alpha1/nodestates"
	s := deploy(t)
	nodeConfig(t, s, "grants-controller")
	nodeAgent, controller := agent(t, s, name), controlplane(t, s, "grants-controller")
	patch := func(who *rest.Config, subresource string, body object) error {
		return s.Do(t.Context(), who, http.MethodPatch, states+"/"+name+subresource, body, nil)
	}
	grant := func(id int) object { return object{"grant": object{"id": id, "nodeConfig": "a", "revision": "b"}} }
	accept := func(id int) object { return object{"status": object{"acceptedGrantID": id}} }

	granted := nodeState(name)
	granted["spec"] = grant(1)
	expectRejected(t, s.Do(t.Context(), nodeAgent, http.MethodPost, states, granted, nil), http.StatusForbidden, "spec.grant")
	makeState(t, s, nodeAgent, nodeState(name))
	if err := errors.Join(patch(controller, "", object{"spec": grant(1)}), patch(nodeAgent, "/status", accept(1))); err != nil {
		t.Fatal(err)
	}
	expectRejected(t, patch(nodeAgent, "", object{"spec": grant(2)}), http.StatusForbidden, "spec.grant")
	expectRejected(t, patch(nodeAgent, "", object{"spec": nil}), http.StatusForbidden, "spec.grant")
	for _, forged := range []object{{"accepted": object{"a": grant(1)["grant"]}}, {"confirmedReboot": 1}} {
		expectRejected(t, patch(nodeAgent, "", object{"spec": forged}), http.StatusForbidden, "spec.grant")
	}
	expectRejected(t, patch(nodeAgent, "/status", accept(2)), http.StatusForbidden, "acceptedGrantID")
	expectRejected(t, patch(controller, "/status", accept(0)), http.StatusForbidden)
	expectRejected(t, patch(controller, "", withLabels(object{"a": "b"})), http.StatusForbidden, "only the spec")
}

func TestController_liftsOnlyItsOwnCordonsAndTaint(t *testing.T) {
	s := deploy(t)
	nodeConfig(t, s, "cordons-controller")
	controller := controlplane(t, s, "cordons-controller")
	s.Node(t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "cordons"}, Spec: corev1.NodeSpec{Unschedulable: true, Taints: []corev1.Taint{{Key: "gpu", Effect: "NoSchedule"}}}})
	for _, body := range []object{
		{"spec": object{"unschedulable": nil}},
		{"spec": object{"taints": nil}},
		{"spec": object{"podCIDR": "10.1.0.0/24"}},
		withAnnotations(object{v1alpha1.CordonAnnotation: "1"}),
	} {
		expectRejected(t, s.Do(t.Context(), controller, http.MethodPatch, "/api/v1/nodes/cordons", body, nil), http.StatusForbidden, "spec")
	}
}

func TestRolloutPolicy_rejectsInvalidBudgets(t *testing.T) {
	s := deploy(t)
	for _, value := range []any{0, -1, "0%", "101%", "3", "many", 1 << 40} {
		policy := object{
			"apiVersion": v1alpha1.GroupVersion.String(), "kind": "RolloutPolicy", "metadata": object{"name": "default"},
			"spec": object{"budgets": []object{{"maxUnavailable": value}}},
		}
		err := s.Do(t.Context(), s.Admin(), http.MethodPost, "/apis/keel.tlspu.io/v1alpha1/rolloutpolicies", policy, nil)
		expectRejected(t, err, http.StatusUnprocessableEntity, "maxUnavailable")
	}
}
