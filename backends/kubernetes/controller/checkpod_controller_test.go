package controller

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/checkpod"
	"github.com/tlspu/keel/backends/kubernetes/observation"
)

// podServer is an API server with the updating node a and some Pods. It describes the writes that it gets.
type podServer struct {
	oneState
	pods      []corev1.Pod
	createErr error
	writes    string
}

func (s *podServer) List(_ context.Context, into client.ObjectList, options ...client.ListOption) error {
	namespace := new(client.ListOptions).ApplyOptions(options).Namespace
	into.(*corev1.PodList).Items = slices.DeleteFunc(slices.Clone(s.pods), func(p corev1.Pod) bool { return p.Namespace != namespace })

	return nil
}

func (s *podServer) Create(_ context.Context, pod client.Object, _ ...client.CreateOption) error {
	s.writes += "create " + pod.(*corev1.Pod).Spec.Containers[0].Image + ";"
	return s.createErr
}

func (s *podServer) Delete(context.Context, client.Object, ...client.DeleteOption) error {
	s.writes += "delete;"
	return nil
}

func (s *podServer) Patch(_ context.Context, _ client.Object, patch client.Patch, _ ...client.PatchOption) error {
	data, err := patch.Data(nil)
	s.writes += string(data)

	return err
}

func (noPods) NetworkPolicies(context.Context, string) ([]networkingv1.NetworkPolicy, error) {
	return nil, nil
}

func TestCheckPodReconciler(t *testing.T) {
	nextRequest := func(err error) func(*podServer) {
		return func(s *podServer) {
			s.state.Status.CheckPodRequest.ID++
			s.createErr = err
		}
	}

	passWithExec := func(isRequested bool) func(*podServer) {
		return func(c *podServer) {
			c.state.Status.CheckPodRequest.Exec = isRequested
			c.pods[0].Status = corev1.PodStatus{PodIP: "10.1.0.1", ContainerStatuses: []corev1.ContainerStatus{
				{Name: "listen", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}},
				{Name: "connect", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Message: "{}"}}},
			}}
		}
	}

	for name, tt := range map[string]struct {
		change func(*podServer)
		want   string
	}{
		"a result":          {func(*podServer) {}, `[^;]*"start":"Failed","message":"hunter2".*`},
		"a secret":          {func(c *podServer) { c.state.Status.CheckPodRequest.Sensitive = true }, `.*"message":"the check Pod did not run".*`},
		"a sidecar":         {func(c *podServer) { c.pods[0].Spec.InitContainers = []corev1.Container{{Name: "mesh"}} }, `.*"policies":".mesh.".*`},
		"answered":          {func(c *podServer) { c.state.Spec.CheckPod = &v1alpha1.CheckPodResult{RequestID: 7} }, ""},
		"released":          {func(c *podServer) { c.state.Status.CheckPodRequest.ID = 0 }, "delete;"},
		"no slot":           {func(c *podServer) { c.state.Spec.Slot = nil }, "delete;"},
		"of another node":   {func(c *podServer) { c.pods[0].Spec.NodeName = "b" }, "create agent;"},
		"the next request":  {nextRequest(nil), "delete;create agent;"},
		"a lost connection": {nextRequest(errors.New("EOF")), "delete;create agent;"},
		"exec":              {passWithExec(true), `.*"exec":"Failed".*`},
		"exec is skipped":   {passWithExec(false), `.*"start":"Passed","ip":"10.1.0.1","policies":"[^"]*"}}]`},
		"a webhook":         {nextRequest(apierrors.NewBadRequest("denied")), `.*"requestID":8,"refused":true,"message":"denied".*`},
	} {
		c := new(podServer)
		c.state.Spec.Slot = &v1alpha1.SlotSpec{ID: 1, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "motd"}}}
		c.state.Status = v1alpha1.NodeStateStatus{
			AcceptedSlotID:  1,
			CheckPodRequest: v1alpha1.CheckPodRequest{ID: 7},
			Rollouts:        map[string]v1alpha1.NodeRollout{"motd": {Phase: v1alpha1.PhaseUpdating}},
		}

		c.pods = []corev1.Pod{
			*checkpod.New("checks", "a", "agent", c.state.Status.CheckPodRequest),
			{ObjectMeta: metav1.ObjectMeta{Namespace: "keel"}, Spec: corev1.PodSpec{NodeName: "a", Containers: []corev1.Container{{Image: "agent"}}}},
		}
		c.pods[0].Status = corev1.PodStatus{Phase: corev1.PodFailed, Reason: "Evicted", Message: "hunter2"}

		tt.change(c)

		r := CheckPodReconciler{
			Client:    c,
			Observer:  observation.Observer{Pods: noPods{}, Now: time.Now},
			Exec:      func(context.Context, *corev1.Pod) v1alpha1.Outcome { return v1alpha1.OutcomeFailed },
			Namespace: "checks",
			Agents:    []AgentPods{{Namespace: "keel"}},
		}

		_, err := r.Reconcile(t.Context(), ctrl.Request{NamespacedName: client.ObjectKey{Name: "a"}})
		if !regexp.MustCompile("^" + tt.want + "$").MatchString(c.writes) {
			t.Errorf("%s: got %s, %v", name, c.writes, err)
		}
	}
}

func TestPodCache_keepsTheImageOfAnAgent(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "proxy"}, {Name: "keel", Image: "agent"}}}}

	for range 2 {
		if _, err := podCache("keel").Namespaces["keel"].Transform(pod); err != nil {
			t.Fatal(err)
		}
	}

	if got := pod.Spec.Containers; len(got) != 1 || got[0].Image != "agent" {
		t.Errorf("got %+v", got)
	}
}
