package controller

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

func TestDeletion_theLastVersionDecidesWhetherItPrunes(t *testing.T) {
	for _, prune := range []bool{true, false} {
		nc := v1alpha1.NodeConfig{
			ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "uid"},
			Spec:       v1alpha1.NodeConfigSpec{Prune: true},
		}

		c := rollout.Cluster{Policy: &v1alpha1.RolloutPolicy{}, Configs: []v1alpha1.NodeConfig{nc}}
		c.Policy.Status = rollout.Decide(c).Status

		// No reconcile sees this version.
		nc.Spec.Prune = prune

		var d disowned
		d.record(event.DeleteEvent{Object: &nc})

		c.Configs = nil
		c.Deletions = d.overrule(map[types.UID]bool{"uid": true}, c.Policy.Status.Prunable)

		if got := rollout.Decide(c).Status.Prunable; (len(got) > 0) != prune {
			t.Errorf("prune is %t: got %v", prune, got)
		}
	}
}
