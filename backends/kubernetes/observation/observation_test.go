package observation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tlspu/keel/api/v1alpha1"
)

var errDown = errors.New("down")

// cluster has a Ready replica on the nodes a and b. The observer looks at a, from c. DNS and logs fail.
type cluster struct {
	Observer
	state       v1alpha1.NodeState
	pods        []corev1.Pod
	unreachable []string
	listErr     error
	policies    []networkingv1.NetworkPolicy
	policyErr   error
}

func newCluster() *cluster {
	c := new(cluster)
	c.Observer = Observer{Pods: c, Network: c, Now: time.Now, Node: "c", IsOwn: func(p *corev1.Pod) bool { return p.Name == "agent" }}
	c.ControlPlane = new(controlPlane)
	c.state.Name = "a"

	for i, node := range []string{"a", "b"} {
		probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromString("web")}}}

		c.pods = append(c.pods, corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{{UID: "web", Controller: new(true)}}},
			Spec: corev1.PodSpec{
				NodeName:      node,
				RestartPolicy: corev1.RestartPolicyAlways,
				Containers:    []corev1.Container{{ReadinessProbe: probe, Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 80}}}},
			},
			Status: corev1.PodStatus{
				PodIP:      fmt.Sprint("10.1.0.", i+1),
				Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}},
			},
		})
	}

	return c
}

func (c *cluster) List(_ context.Context, namespace string, options metav1.ListOptions) ([]corev1.Pod, error) {
	selector := fields.ParseSelectorOrDie(options.FieldSelector)

	return slices.DeleteFunc(slices.Clone(c.pods), func(pod corev1.Pod) bool {
		matches := selector.Matches(fields.Set{"spec.nodeName": pod.Spec.NodeName, "status.phase": "Running"})
		return !matches || !strings.HasPrefix(pod.Namespace, namespace)
	}), c.listErr
}

func (c *cluster) NetworkPolicies(context.Context, string) ([]networkingv1.NetworkPolicy, error) {
	return c.policies, c.policyErr
}

func (*cluster) ReadLog(context.Context, *corev1.Pod) error { return errDown }

func (*cluster) ResolveInCluster(context.Context, string, string) error { return errDown }

func (c *cluster) Connect(_ context.Context, address string) error {
	if slices.Contains(c.unreachable, address) {
		return errDown
	}

	return nil
}

func (c *cluster) observe(t *testing.T) *v1alpha1.Observation {
	t.Helper()

	observation, err := c.Observe(t.Context(), &c.state)
	if err != nil {
		t.Fatal(err)
	}

	return observation
}

func TestObserve_pods(t *testing.T) {
	type pods = []v1alpha1.ObservedPod

	restart := func(c *cluster) { c.pods[0].Status.ContainerStatuses = []corev1.ContainerStatus{{RestartCount: 1}} }
	failBoth := func(c *cluster) {
		c.pods[0].Status.Conditions = nil
		c.pods[1].Status.Conditions = nil
	}

	for name, tt := range map[string]struct {
		change func(*cluster)
		want   pods
	}{
		"of a Job":               {func(c *cluster) { c.pods[0].Spec.RestartPolicy = corev1.RestartPolicyNever }, pods{}},
		"terminating":            {func(c *cluster) { c.pods[0].DeletionTimestamp = new(metav1.Now()) }, pods{}},
		"Keel's own":             {func(c *cluster) { c.pods[0].Name = "agent" }, pods{}},
		"beside the observer":    {func(c *cluster) { c.Node = "a" }, pods{{Ready: true}}},
		"unreachable":            {func(c *cluster) { c.unreachable = []string{"10.1.0.1:80"} }, pods{{Ready: true, Connection: "Failed"}}},
		"unreachable everywhere": {func(c *cluster) { c.unreachable = []string{"10.1.0.1:80", "10.1.0.2:80"} }, pods{{Ready: true}}},
		"failing":                {func(c *cluster) { c.pods[0].Status.Conditions = nil }, pods{{Connection: "Passed"}}},
		"failing everywhere":     {failBoth, pods{{FailsElsewhere: true, Connection: "Passed"}}},
		"restarted":              {restart, pods{{Ready: true, Unsteady: true, Connection: "Passed"}}},
		"the last replica fails": {func(c *cluster) {
			c.pods[0].Status.Conditions[0].Status = corev1.ConditionFalse
			c.pods[1].Status.Conditions = nil
		}, pods{{Connection: "Passed"}}},
		"Ready for long": {func(c *cluster) {
			c.Now = func() time.Time { return time.Now().Add(flapWindow) }
		}, pods{{Ready: true, Settled: true, Connection: "Passed"}}},
		"failing without a replica": {func(c *cluster) {
			failBoth(c)
			c.pods[1].OwnerReferences[0].UID = "other"
		}, pods{{Connection: "Passed"}}},
		"restored by a rollback": {func(c *cluster) {
			restart(c)
			c.state.Status.Rollouts = map[string]v1alpha1.NodeRollout{
				"firewall": {History: []v1alpha1.RevisionRecord{{Phase: v1alpha1.PhaseRolledBack, Time: metav1.Now()}}},
			}
		}, pods{{Ready: true, Connection: "Passed"}}},
	} {
		c := newCluster()
		tt.change(c)

		if diff := cmp.Diff(tt.want, c.observe(t).Pods, cmpopts.IgnoreFields(v1alpha1.ObservedPod{}, "ProbeAddress")); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestObserve_asksDNSOnlyIfTheNodeHasNoPartInIt(t *testing.T) {
	for name, change := range map[string]func(*cluster){
		"elsewhere":          func(c *cluster) { c.pods[1].Namespace = metav1.NamespaceSystem },
		"served by the node": func(c *cluster) { c.pods[0].Namespace = metav1.NamespaceSystem },
		"also elsewhere": func(c *cluster) {
			c.pods[0].Namespace = metav1.NamespaceSystem
			c.pods[1].Namespace = metav1.NamespaceSystem
		},
		"asked from it": func(c *cluster) { c.Node = "a" },
	} {
		c := newCluster()
		c.state.Status.ObservationRequest.DNS.Server = "10.0.0.10"
		change(c)

		if got := c.observe(t).DNSQuery; (got == v1alpha1.OutcomeFailed) != strings.HasSuffix(name, "elsewhere") {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestObserve_readsOnlyKeelsLogs(t *testing.T) {
	for name, want := range map[string]v1alpha1.Outcome{"agent": v1alpha1.OutcomeFailed, "web": ""} {
		c := newCluster()
		c.pods[0].Name = name

		if got := c.observe(t).Logs; got != want {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestObserve_anErrorIsNoEmptyNode(t *testing.T) {
	c := newCluster()
	c.listErr = errDown

	if _, err := c.Observe(t.Context(), &c.state); !errors.Is(err, errDown) {
		t.Errorf("got %v", err)
	}
}

func TestObserve_hashesThePoliciesOfAPod(t *testing.T) {
	c := newCluster()
	c.policies = make([]networkingv1.NetworkPolicy, 2)
	c.policies[1].Spec.PodSelector.MatchLabels = map[string]string{"app": "other"}

	for i, selects := range []bool{true, false} {
		before := c.observe(t).NetworkPolicies
		c.policies[i].Generation++

		if after := c.observe(t).NetworkPolicies; cmp.Equal(before, after) == selects {
			t.Errorf("policy %d: got %v, and then %v", i, before, after)
		}
	}

	c.policyErr = errDown
	if _, err := c.Observe(t.Context(), &c.state); !errors.Is(err, errDown) {
		t.Errorf("got %v", err)
	}

	c.pods[0].Spec.HostNetwork = true
	if got := c.observe(t).NetworkPolicies; len(got) > 0 {
		t.Errorf("on the host's network: got %v", got)
	}
}

func TestConnectTo_fromAnotherNode(t *testing.T) {
	c := newCluster()
	c.unreachable = []string{"10.1.0.1:81"}

	for ip, want := range map[string]string{
		"10.1.0.1":        "[Passed Failed]",
		"127.0.0.1":       "[Failed Failed]",
		"169.254.169.254": "[Failed Failed]",
		"::%lo":           "[Failed Failed]",
		"localhost":       "[Failed Failed]",
	} {
		c.pods[0].Status.PodIP = ip

		if got := c.ConnectTo(t.Context(), &c.pods[0], []int{80, 81}); fmt.Sprint(got) != want {
			t.Errorf("%s: got %v", ip, got)
		}
	}

	c.Node = "a"
	c.pods[0].Status.PodIP = "10.1.0.1"
	c.ControlPlane = &controlPlane{blocked: []string{"worker 10.1.0.1:80"}}

	if got := c.ConnectTo(t.Context(), &c.pods[0], []int{80, 81}); fmt.Sprint(got) != "[Failed Passed]" {
		t.Errorf("on the controller's own node: got %v", got)
	}
}

func TestObserve_connectsToTheKubeletOfAnotherNode(t *testing.T) {
	for node, want := range map[string]v1alpha1.Outcome{"a": "", "c": v1alpha1.OutcomeFailed} {
		c := newCluster()
		c.Node = node
		c.pods[0].Status.HostIP = "192.0.2.1"
		c.unreachable = []string{"192.0.2.1:10250"}

		if got := c.observe(t).Kubelet; got != want {
			t.Errorf("from %s: got %q", node, got)
		}
	}
}

func TestObserve_leavesOutYoungPods(t *testing.T) {
	for name, tt := range map[string]struct {
		age         time.Duration
		annotations map[string]string
		want        int
	}{
		"young":        {age: 10 * time.Second},
		"old":          {age: minAge, want: 1},
		"young static": {annotations: map[string]string{corev1.MirrorPodAnnotationKey: "hash"}, want: 1},
	} {
		c := newCluster()
		c.pods[0].CreationTimestamp = metav1.NewTime(time.Now().Add(-tt.age))
		c.pods[0].Annotations = tt.annotations

		if got := c.observe(t).Pods; len(got) != tt.want {
			t.Errorf("%s: got %+v, want %d pods", name, got, tt.want)
		}
	}
}
