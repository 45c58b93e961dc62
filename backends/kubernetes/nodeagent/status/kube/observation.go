package kube

import (
	"context"
	"encoding/json"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/wait"
)

// Observe asks the controller how it sees the node, and waits for the answer until ctx is done.
func (r *Store) Observe(ctx context.Context, request v1alpha1.ObservationRequest) (*v1alpha1.Observation, error) {
	patch, err := json.Marshal(map[string]any{"status": v1alpha1.NodeStateStatus{ObservationRequest: request}})
	if err != nil {
		return nil, err
	}

	state := &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{Name: r.opts.Node}}
	err = r.opts.Client.PatchStatus(ctx, state, client.RawPatch(types.MergePatchType, patch))
	r.opts.OnWrite(kubeclient.OutcomeOf(err))

	if err != nil {
		return nil, err
	}

	var answer *v1alpha1.Observation

	err = wait.Poll{Interval: 50 * time.Millisecond}.Until(ctx, func() (bool, error) {
		r.mu.Lock()
		defer r.mu.Unlock()

		if s := r.state.object; s != nil && s.Spec.Observation != nil && s.Spec.Observation.RequestID == request.ID {
			answer = s.Spec.Observation
		}

		return answer != nil, nil
	})

	return answer, err
}
