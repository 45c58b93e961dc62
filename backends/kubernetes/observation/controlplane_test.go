package observation

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// controlPlane includes the observed node if it has API servers.
type controlPlane struct {
	apiServers []string
	direct     cluster
	blocked    []string // as "NODE ADDRESS"
	leaseAge   time.Duration
}

func (c *controlPlane) Includes(context.Context, string) (bool, error) {
	return c.apiServers != nil, nil
}
func (c *controlPlane) APIServers(context.Context) ([]string, error) { return c.apiServers, nil }
func (c *controlPlane) Through(string) (Pods, error)                 { return &c.direct, nil }

func (*controlPlane) Peers(context.Context, string) (member, worker string, _ error) {
	return "member", "worker", nil
}

func (c *controlPlane) ConnectFrom(_ context.Context, node string, addresses []string) (connections []v1alpha1.Outcome) {
	for _, address := range addresses {
		connections = append(connections, outcomeOf(!slices.Contains(c.blocked, node+" "+address)))
	}

	return connections
}

func (c *controlPlane) Lease(context.Context, string) (*coordinationv1.Lease, error) {
	renewed := metav1.NewMicroTime(time.Now().Add(-c.leaseAge))

	return &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{RenewTime: &renewed, LeaseDurationSeconds: new(int32(15))}}, nil
}

func TestObserve_controlPlane(t *testing.T) {
	block := func(paths ...string) func(*controlPlane) { return func(c *controlPlane) { c.blocked = paths } }

	for want, change := range map[string]func(*controlPlane){
		"": block("worker 192.0.2.1:2380", "a 192.0.2.2:2380"),

		"a new connection to port 2380 from another control-plane node":  block("member 192.0.2.1:2380"),
		"a new connection to port 443 from a worker":                     block("worker 192.0.2.1:443"),
		"a new connection to port 2380 of the other control-plane nodes": block("a 192.0.2.2:2380", "a 192.0.2.3:2380"),

		"this node's endpoint of the kubernetes Service": func(c *controlPlane) { c.apiServers[0] = "192.0.2.99:443" },
		"a pod's request to this API server":             func(c *controlPlane) { c.direct.listErr = errDown },
		"the leader election of kube-controller-manager": func(c *controlPlane) { c.leaseAge = time.Minute },
	} {
		plane := &controlPlane{apiServers: []string{"192.0.2.1:443", "192.0.2.2:443", "192.0.2.3:443"}}
		change(plane)

		c := newCluster()
		c.ControlPlane = plane
		c.pods[0].Status.HostIP = "192.0.2.1"
		c.pods[0].Labels = map[string]string{"component": "kube-scheduler"}
		c.pods[0].Spec.Containers[0].Command = []string{"--leader-elect=false"}

		failed := c.observe(t).ControlPlane
		maps.DeleteFunc(failed, func(_ string, o v1alpha1.Outcome) bool { return o != v1alpha1.OutcomeFailed })

		if got := strings.Join(slices.Sorted(maps.Keys(failed)), ", "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestObserve_probesThatNameAHost(t *testing.T) {
	for _, tt := range []struct {
		host     string
		isStatic bool
		want     v1alpha1.ObservedPod
	}{
		{"10.1.0.1", false, v1alpha1.ObservedPod{Ready: true, ProbeAddress: "10.1.0.1:80", Connection: "Passed"}},
		{"127.0.0.1", false, v1alpha1.ObservedPod{Ready: true, ProbeAddress: "127.0.0.1:80"}},
		{"192.0.2.1", false, v1alpha1.ObservedPod{Ready: true}},
		{"192.0.2.1", true, v1alpha1.ObservedPod{UID: "/etcd-a", Ready: true, ProbeAddress: "192.0.2.1:80", Connection: "Passed"}},
	} {
		c := newCluster()

		pod := &c.pods[0]
		pod.Name = "etcd-a"
		pod.Spec.HostNetwork = true
		pod.Spec.Containers[0].ReadinessProbe.HTTPGet.Host = tt.host

		if tt.isStatic {
			pod.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "hash"}
		}

		if diff := cmp.Diff(tt.want, c.observe(t).Pods[0]); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.host, diff)
		}
	}
}
