package controller

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/observation"
)

// oneState is an API server with a NodeState.
type oneState struct {
	client.Client
	state   v1alpha1.NodeState
	patched bool
}

func (s *oneState) Get(_ context.Context, _ client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	s.state.DeepCopyInto(into.(*v1alpha1.NodeState))
	return nil
}

func (s *oneState) Patch(context.Context, client.Object, client.Patch, ...client.PatchOption) error {
	s.patched = true
	return nil
}

type noPods struct{ observation.Pods }

func (noPods) List(context.Context, string, metav1.ListOptions) ([]corev1.Pod, error) {
	return nil, nil
}

func TestObservation_isGivenOnceAndOnlyUnderASlot(t *testing.T) {
	slot := &v1alpha1.SlotSpec{ID: 1, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "a"}}}

	for name, spec := range map[string]v1alpha1.NodeStateSpec{
		"due":      {Slot: slot},
		"no slot":  {},
		"answered": {Slot: slot, Observation: &v1alpha1.Observation{RequestID: 7}},
	} {
		s := &oneState{state: v1alpha1.NodeState{Spec: spec, Status: v1alpha1.NodeStateStatus{
			AcceptedSlotID:     1,
			ObservationRequest: v1alpha1.ObservationRequest{ID: 7},
			Rollouts:           map[string]v1alpha1.NodeRollout{"a": {Phase: v1alpha1.PhaseUpdating}},
		}}}

		r := ObservationReconciler{Client: s, Observer: observation.Observer{Pods: noPods{}, Now: time.Now}}
		if _, err := r.Reconcile(t.Context(), ctrl.Request{}); err != nil || s.patched != (name == "due") {
			t.Errorf("%s: answered: %t, %v", name, s.patched, err)
		}
	}
}

func TestObserver_takesNoTenantsPodForAnAgent(t *testing.T) {
	observer := newObserver(liveControlPlane{}, settings{LeaseNamespace: "keel-system"})

	for name, home := range map[string]string{NodeAgent: "keel-system", KataAgent: kata.DefaultNamespace} {
		for _, namespace := range []string{home, "tenant"} {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Labels: map[string]string{NameLabel: name}}}

			if got := observer.IsOwn(pod); got != (namespace == home) {
				t.Errorf("a pod with the label %s in %s counts as Keel's own: %t", name, namespace, got)
			}
		}
	}
}
