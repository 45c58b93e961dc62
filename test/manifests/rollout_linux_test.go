package manifests

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/kubetest"
)

func TestSlots_onlyTheControllerWritesThem(t *testing.T) {
	const name, states = "slots", "/apis/keel.tlspu.io/v1alpha1/nodestates"
	s := deploy(t)
	nodeConfig(t, s, "slots-controller")
	nodeAgent, controller := agent(t, s, name), controlplane(t, s, "slots-controller")
	patch := func(who *rest.Config, subresource string, body object) error {
		return s.Do(t.Context(), who, http.MethodPatch, states+"/"+name+subresource, body, nil)
	}
	slot := func(id int) object { return object{"slot": object{"id": id, "nodeConfig": "a", "revision": "b"}} }
	accept := func(id int) object { return object{"status": object{"acceptedSlotID": id}} }

	assigned := nodeState(name)
	assigned["spec"] = slot(1)
	expectRejected(t, s.Do(t.Context(), nodeAgent, http.MethodPost, states, assigned, nil), http.StatusForbidden, "spec.slot")
	makeState(t, s, nodeAgent, nodeState(name))
	if err := errors.Join(patch(controller, "", object{"spec": slot(1)}), patch(nodeAgent, "/status", accept(1))); err != nil {
		t.Fatal(err)
	}
	expectRejected(t, patch(nodeAgent, "", object{"spec": slot(2)}), http.StatusForbidden, "spec.slot")
	expectRejected(t, patch(nodeAgent, "", object{"spec": nil}), http.StatusForbidden, "spec.slot")
	for _, forged := range []object{{"accepted": object{"a": slot(1)["slot"]}}, {"confirmedReboot": 1}, {"observation": object{"requestID": 1}}} {
		expectRejected(t, patch(nodeAgent, "", object{"spec": forged}), http.StatusForbidden, "spec.slot")
	}
	expectRejected(t, patch(nodeAgent, "/status", accept(2)), http.StatusForbidden, "acceptedSlotID")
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

func TestRequireRollout(t *testing.T) {
	const configs = "/apis/keel.tlspu.io/v1alpha1/nodeconfigs"

	s := kubetest.Start(t, kubetest.Options{})
	s.Kubectl(t, "", "apply", "-f", "../../deploy/kubernetes/crd")
	s.Kubectl(t, "", "wait", "--for=condition=Established", "crd", "--all")
	s.Kubectl(t, "---\n{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: old}, spec: {type: file}}", "apply", "-f", "-")
	s.Kubectl(t, "", "apply", "-f", "../../deploy/kubernetes/require-rollout.yaml")

	edit := func(patch object) error {
		return s.Do(t.Context(), s.Admin(), http.MethodPatch, configs+"/old?dryRun=All", patch, nil)
	}

	kubetest.Await(t, "an edit is refused", func() bool {
		return strings.Contains(fmt.Sprint(edit(object{"spec": object{"type": "line"}})), "requires a rollout")
	})

	created := object{"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": object{"name": "new"}, "spec": object{"type": "file"}}
	expectRejected(t, s.Do(t.Context(), s.Admin(), http.MethodPost, configs, created, nil), http.StatusUnprocessableEntity, "requires a rollout")

	for _, patch := range []object{withLabels(object{"a": "b"}), {"spec": object{"rollout": object{}}}, {"spec": object{"mode": "Audit"}}} {
		if err := edit(patch); err != nil {
			t.Errorf("%v: %v", patch, err)
		}
	}
}
