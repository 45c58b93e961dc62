package kube

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

// recreatedNode is the Cache of a node whose UID has become "new".
type recreatedNode struct{ Cache }

func (recreatedNode) NodeUID() types.UID { return "new" }

func TestStore_ignoresTheSlotOfADeletedNode(t *testing.T) {
	for owner, want := range map[types.UID]bool{"old": false, "new": true} {
		object := &v1alpha1.NodeState{}
		object.OwnerReferences = []metav1.OwnerReference{{Kind: "Node", UID: owner}}
		object.Spec.Slot = &v1alpha1.SlotSpec{ID: 1}

		var store Store
		store.opts.Cache = recreatedNode{}
		store.state.object = object

		if _, open := store.Slot(); open != want {
			t.Errorf("owned by the %s Node: open = %v", owner, open)
		}
	}
}
