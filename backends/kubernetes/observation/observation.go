// Package observation probes a node and its pods from the controller, on behalf of the health checks of the node's
// agent. The agent evaluates the results. The package keeps no state, so any leader can answer any request.
package observation

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/drift"
)

const (
	kubeletPort = "10250"
	logTimeout  = 5 * time.Second
	// maxReplicas is how many other pods of an owner are compared with one that fails.
	maxReplicas = 8
)

// Pods reads Pods and their NetworkPolicies from the API server.
type Pods interface {
	List(ctx context.Context, namespace string, options metav1.ListOptions) ([]corev1.Pod, error)
	// ReadLog reads a pod's log through the API server, and fails if it cannot.
	ReadLog(ctx context.Context, pod *corev1.Pod) error
	NetworkPolicies(ctx context.Context, namespace string) ([]networkingv1.NetworkPolicy, error)
}

// Network probes TCP ports and cluster DNS. netprobe.Network implements it.
type Network interface {
	Connect(ctx context.Context, address string) error
	ResolveInCluster(ctx context.Context, ip, domain string) error
}

// An Observer answers an agent's ObservationRequest, by reading the Pods of its node and probing them.
type Observer struct {
	Pods         Pods
	Network      Network
	ControlPlane ControlPlane
	Now          func() time.Time
	// Node is the node on which the controller runs. It is empty outside the cluster.
	Node string
	// IsOwn selects Keel's pods, which are no workloads.
	IsOwn func(*corev1.Pod) bool
}

// Observe answers the request in a NodeState.
func (o Observer) Observe(ctx context.Context, state *v1alpha1.NodeState) (*v1alpha1.Observation, error) {
	request := state.Status.ObservationRequest
	result := &v1alpha1.Observation{RequestID: request.ID}

	pods, err := o.Pods.List(ctx, metav1.NamespaceAll, metav1.ListOptions{FieldSelector: "spec.nodeName=" + state.Name})
	if err != nil {
		return nil, fmt.Errorf("list the pods of %s: %w", state.Name, err)
	}

	result.NetworkPolicies, err = hashPolicies(ctx, o.Pods, pods)
	if err != nil {
		return nil, err
	}

	pods = slices.DeleteFunc(pods, func(pod corev1.Pod) bool { return !keepsRunning(&pod) })
	result.Logs = o.readLogs(ctx, o.Pods, pods)

	result.ControlPlane, err = o.observeControlPlane(ctx, state.Name, pods)
	if err != nil {
		return nil, err
	}

	if len(pods) > 0 && state.Name != o.Node {
		result.Kubelet = outcomeOf(o.Network.Connect(ctx, net.JoinHostPort(hostIP(pods), kubeletPort)) == nil)
	}

	pods = slices.DeleteFunc(pods, func(pod corev1.Pod) bool { return o.IsOwn(&pod) })
	result.Pods = make([]v1alpha1.ObservedPod, min(len(pods), v1alpha1.MaxObservedPods))

	errs := make([]error, len(result.Pods))
	since := flapsSince(state, o.Now())

	drift.Parallel(len(errs), len(errs), func(i int) { result.Pods[i], errs[i] = o.observePod(ctx, &pods[i], since) })

	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}

	result.DNSPods, result.DNSQuery, err = o.observeDNS(ctx, state.Name, request)

	return result, err
}

func outcomeOf(passed bool) v1alpha1.Outcome {
	if passed {
		return v1alpha1.OutcomePassed
	}

	return v1alpha1.OutcomeFailed
}

// hostIP finds the address of a node in its pods. One that has just been scheduled has none.
func hostIP(pods []corev1.Pod) (ip string) {
	for i := range pods {
		ip = cmp.Or(ip, pods[i].Status.HostIP)
	}

	return ip
}

// readLogs takes the path of kubectl logs, to one of Keel's own pods.
func (o Observer) readLogs(ctx context.Context, api Pods, pods []corev1.Pod) (outcome v1alpha1.Outcome) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()

	for i := range pods {
		if !o.IsOwn(&pods[i]) || outcome == v1alpha1.OutcomePassed {
			continue
		}

		if err := api.ReadLog(ctx, &pods[i]); !apierrors.IsTooManyRequests(err) {
			outcome = outcomeOf(err == nil)
		}
	}

	return outcome
}

func (o Observer) observePod(ctx context.Context, pod *corev1.Pod, since time.Time) (p v1alpha1.ObservedPod, err error) {
	p = describe(pod, since)
	p.Settled = hasSettled(pod, o.Now())
	p.Connection = o.connect(ctx, pod)

	switch {
	case !p.Ready:
		p.FailsElsewhere, err = o.allReplicas(ctx, pod, func(other *corev1.Pod) bool { return hasFailedWith(pod, other) })
	case p.Connection == v1alpha1.OutcomeFailed: // a network plugin may have policies of its own
		var isIsolated bool

		isIsolated, err = o.allReplicas(ctx, pod, func(other *corev1.Pod) bool {
			return o.connect(ctx, other) == v1alpha1.OutcomeFailed
		})
		if isIsolated {
			p.Connection = ""
		}
	}

	return p, err
}

// connect tries the port that the kubelet probes, which expects such connections. From the pod's own node, that
// would say nothing.
func (o Observer) connect(ctx context.Context, pod *corev1.Pod) v1alpha1.Outcome {
	address := probeAddress(pod)
	if !netprobe.IsRoutable(address) || pod.Spec.NodeName == o.Node {
		return ""
	}

	return outcomeOf(o.Network.Connect(ctx, address) == nil)
}

// ConnectTo returns CheckPodResult.Connections.
func (o Observer) ConnectTo(ctx context.Context, pod *corev1.Pod, ports []int) []v1alpha1.Outcome {
	var addresses []string
	for _, port := range ports {
		addresses = append(addresses, net.JoinHostPort(pod.Status.PodIP, strconv.Itoa(port)))
	}

	if pod.Spec.NodeName == o.Node && len(addresses) > 0 {
		return o.connectFromPeer(ctx, addresses)
	}

	connections := make([]v1alpha1.Outcome, len(addresses))

	drift.Parallel(len(addresses), len(addresses), func(i int) {
		connections[i] = outcomeOf(netprobe.IsRoutable(addresses[i]) && o.Network.Connect(ctx, addresses[i]) == nil)
	})

	return connections
}

// connectFromPeer has another node stand in for the controller's. It returns nil if there is none, and
// empty outcomes without an answer.
func (o Observer) connectFromPeer(ctx context.Context, addresses []string) []v1alpha1.Outcome {
	ctx, cancel := context.WithTimeout(ctx, controlPlaneTimeout)
	defer cancel()

	member, worker, err := o.ControlPlane.Peers(ctx, o.Node)

	peer := cmp.Or(worker, member)
	if err != nil || peer == "" {
		return nil
	}

	connections := make([]v1alpha1.Outcome, len(addresses))
	copy(connections, o.ControlPlane.ConnectFrom(ctx, peer, addresses))

	return connections
}

// allReplicas reports whether the owner of a pod has pods on other nodes, and they all fail.
func (o Observer) allReplicas(ctx context.Context, pod *corev1.Pod, fails func(*corev1.Pod) bool) (bool, error) {
	owner := metav1.GetControllerOf(pod)
	if owner == nil {
		return false, nil
	}

	shared := labels.Merge(pod.Labels, nil)
	delete(shared, "statefulset.kubernetes.io/pod-name")
	delete(shared, "apps.kubernetes.io/pod-index")

	others, err := o.Pods.List(ctx, pod.Namespace, metav1.ListOptions{
		LabelSelector: shared.String(),
		FieldSelector: "status.phase=Running,spec.nodeName!=" + pod.Spec.NodeName,
		Limit:         maxReplicas,
	})
	if err != nil {
		return false, fmt.Errorf("list the replicas of pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}

	others = slices.DeleteFunc(others, func(other corev1.Pod) bool {
		itsOwner := metav1.GetControllerOf(&other)
		return itsOwner == nil || itsOwner.UID != owner.UID || !keepsRunning(&other)
	})

	failures := make([]bool, len(others))
	drift.Parallel(len(others), maxReplicas, func(i int) { failures[i] = fails(&others[i]) })

	return len(others) > 0 && !slices.Contains(failures, false), nil
}

// observeDNS returns the fields of an Observation that tell an outage from the fault of one node.
func (o Observer) observeDNS(
	ctx context.Context,
	node string,
	request v1alpha1.ObservationRequest,
) (pods, query v1alpha1.Outcome, _ error) {
	if request.DNS.Server == "" {
		return "", "", nil
	}

	servers, err := o.Pods.List(ctx, metav1.NamespaceSystem, metav1.ListOptions{LabelSelector: "k8s-app=kube-dns"})
	if err != nil {
		return "", "", fmt.Errorf("list the pods of cluster DNS: %w", err)
	}

	servers = slices.DeleteFunc(servers, func(pod corev1.Pod) bool { return !keepsRunning(&pod) || !isReady(&pod) })
	server := independentServer(node, request.DNS.Server, servers)

	if node != o.Node && server != "" {
		resolves := func() bool { return o.Network.ResolveInCluster(ctx, server, request.DNS.Domain) == nil }

		query = outcomeOf(resolves())
		if query == v1alpha1.OutcomeFailed { // one lost packet must not excuse a node
			query = outcomeOf(resolves())
		}
	}

	return outcomeOf(len(servers) > 0), query, nil
}

// independentServer returns an address of cluster DNS whose answers do not depend on a node, or "".
func independentServer(node, service string, servers []corev1.Pod) string {
	elsewhere := slices.DeleteFunc(slices.Clone(servers), func(pod corev1.Pod) bool { return pod.Spec.NodeName == node })

	switch len(elsewhere) {
	case len(servers):
		return service
	case 0:
		return ""
	default:
		return elsewhere[0].Status.PodIP
	}
}
