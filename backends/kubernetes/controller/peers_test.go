package controller

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
)

// threeWorkers has the Ready nodes a, b and c. Only b has a NodeState.
type threeWorkers struct{ client.Client }

func (threeWorkers) List(_ context.Context, into client.ObjectList, _ ...client.ListOption) error {
	ready := corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}

	switch list := into.(type) {
	case *corev1.NodeList:
		for _, name := range []string{"a", "b", "c"} {
			list.Items = append(list.Items, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: ready})
		}
	case *v1alpha1.NodeStateList:
		list.Items = []v1alpha1.NodeState{{ObjectMeta: metav1.ObjectMeta{Name: "b"}}}
	}

	return nil
}

func TestPeers_onlyThoseThatCanBeAsked(t *testing.T) {
	_, worker, err := liveControlPlane{cached: threeWorkers{}}.Peers(t.Context(), "control-plane")
	if worker != "b" || err != nil {
		t.Errorf("got %q, %v", worker, err)
	}
}
