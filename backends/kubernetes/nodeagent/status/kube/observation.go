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
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// Observe asks the controller to probe this node and its pods, and waits for the answer until ctx is done.
func (st *Store) Observe(ctx context.Context, request v1alpha1.ObservationRequest) (*v1alpha1.Observation, error) {
	spec, err := st.ask(ctx, "observationRequest", request, func(spec v1alpha1.NodeStateSpec) bool {
		return spec.Observation != nil && spec.Observation.RequestID == request.ID
	})

	return spec.Observation, err
}

// RunCheckPod asks the controller for a check Pod, and waits for the result until ctx is done. The same request may be
// made again, to wait longer.
func (st *Store) RunCheckPod(ctx context.Context, request v1alpha1.CheckPodRequest) (*v1alpha1.CheckPodResult, error) {
	spec, err := st.ask(ctx, "checkPodRequest", request, func(spec v1alpha1.NodeStateSpec) bool {
		return spec.CheckPod != nil && spec.CheckPod.RequestID == request.ID
	})

	return spec.CheckPod, err
}

// RemoveCheckPod withdraws the request for a check Pod, so that the controller deletes the Pod. Errors are ignored,
// because the controller also deletes the Pod at the end of the update.
func (st *Store) RemoveCheckPod(ctx context.Context) {
	_ = st.setField(ctx, "checkPodRequest", nil)
}

// ask writes a request to a field of the NodeState's status. It then waits until the controller has answered in the
// spec, and returns that spec.
func (st *Store) ask(
	ctx context.Context,
	field string,
	request any,
	isAnswered func(v1alpha1.NodeStateSpec) bool,
) (answer v1alpha1.NodeStateSpec, _ error) {
	if err := st.setField(ctx, field, request); err != nil {
		return answer, err
	}

	err := wait.Poll{Interval: 50 * time.Millisecond}.Until(ctx, func() (bool, error) {
		st.mu.Lock()
		defer st.mu.Unlock()

		if s := st.state.object; s != nil && isAnswered(s.Spec) {
			answer = s.Spec
		}

		return isAnswered(answer), nil
	})

	return answer, err
}

func (st *Store) setField(ctx context.Context, field string, value any) error {
	patch, err := json.Marshal(map[string]any{"status": map[string]any{field: value}})
	if err != nil {
		return err
	}

	state := &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{Name: st.opts.Node}}
	err = st.opts.Client.PatchStatus(ctx, state, client.RawPatch(types.MergePatchType, patch))
	st.opts.OnWrite(kubeclient.OutcomeOf(err))

	return err
}

// connectionTester returns a function that answers each new ConnectionRequest of a NodeState in the background.
func (st *Store) connectionTester(ctx context.Context) func(*v1alpha1.NodeState) {
	var latest int64

	return func(s *v1alpha1.NodeState) {
		if s == nil || s.Spec.ConnectionRequest == nil {
			return
		}

		request := *s.Spec.ConnectionRequest
		if request.ID != latest && request.ID != s.Status.ConnectionResult.RequestID {
			latest = request.ID

			go func() { _ = st.setField(ctx, "connectionResult", connect(ctx, request)) }() // the controller asks again
		}
	}
}

func connect(ctx context.Context, request v1alpha1.ConnectionRequest) v1alpha1.ConnectionResult {
	connections := make([]v1alpha1.Outcome, len(request.Addresses))

	drift.Parallel(len(connections), len(connections), func(i int) {
		connections[i] = v1alpha1.OutcomeFailed

		if netprobe.IsRoutable(request.Addresses[i]) && netprobe.Own.Connect(ctx, request.Addresses[i]) == nil {
			connections[i] = v1alpha1.OutcomePassed
		}
	})

	return v1alpha1.ConnectionResult{RequestID: request.ID, Connections: connections}
}
