package rollout

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestJoin_ignoresTheSlotsOfAnEarlierNode(t *testing.T) {
	nodes := []corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "current"}}}

	for owner, want := range map[types.UID]string{"current": "a", "earlier": ""} {
		meta := metav1.ObjectMeta{Name: "a", OwnerReferences: []metav1.OwnerReference{{UID: owner}}}
		if got := Join(nodes, []v1alpha1.NodeState{{ObjectMeta: meta}})[0].State.Name; got != want {
			t.Errorf("%s: got the state %q", owner, got)
		}
	}
}

func TestNewNode_unknownIsNotReady(t *testing.T) {
	for _, status := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse, corev1.ConditionUnknown} {
		var node corev1.Node
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status}}

		if got := NewNode(&node).Ready; got != (status == corev1.ConditionTrue) {
			t.Errorf("%s: ready is %t", status, got)
		}
	}
}
