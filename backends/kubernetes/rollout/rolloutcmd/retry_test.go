package rolloutcmd

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestRetry_allSelectsWhatHasFailedAndWasNotUndone(t *testing.T) {
	policy := new(v1alpha1.RolloutPolicy)
	policy.Status.Prunable = []v1alpha1.Prunable{{Name: "halted"}, {Name: "deleted", DeletionTime: new(metav1.Now())}}
	policy.Status.Rollouts = []v1alpha1.RolloutProgress{
		{NodeConfig: "halted", State: v1alpha1.RolloutHalted},
		{NodeConfig: "stalled", State: v1alpha1.RolloutStalled},
		{NodeConfig: "running", State: v1alpha1.RolloutProgressing},
		{NodeConfig: "undone", State: v1alpha1.RolloutHalted, Undo: new(v1alpha1.Undo)},
		{NodeConfig: "deleted", State: v1alpha1.RolloutHalted},
		{NodeConfig: v1alpha1.KataRolloutPrefix + "kata", State: v1alpha1.RolloutHalted},
	}

	for want, k := range map[string]kind{"halted stalled": nodeConfigKind(), "kata": kataConfigKind()} {
		p, _ := newPruner()
		p.kind = k

		if got := strings.Join(p.retriable(policy), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
