// Package observation probes a node and its pods from the controller. An agent can neither read Pods nor test its own
// node from outside, so its health checks request an observation and evaluate the result.
//
// The controller answers those requests with an Observer, which reaches the cluster through the Pods, Network and
// ControlPlane interfaces. The package keeps no state, so any leader can answer any request.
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
	// maxReplicas limits how many replicas on other nodes are compared with a failing pod.
	maxReplicas = 8
)

// Pods reads Pods and their NetworkPolicies from the API server.
type Pods interface {
	List(ctx context.Context, namespace string, options metav1.ListOptions) ([]corev1.Pod, error)
	// ReadLog reads a pod's log through the API server, to test whether that works. It discards the content.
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
	// IsOwn reports whether a pod is one of Keel's own. Such pods are not observed as workloads.
	IsOwn func(*corev1.Pod) bool
}

// Observe probes the node of a NodeState, and returns the answer to its status.observationRequest.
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

	pods = slices.DeleteFunc(pods, func(pod corev1.Pod) bool { return o.IsOwn(&pod) || isYoung(&pod, o.Now()) })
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

// hostIP returns the IP address of a node, given that node's pods. It takes the first address that is set, because a
// pod that has just been scheduled has no host IP yet.
func hostIP(pods []corev1.Pod) (ip string) {
	for i := range pods {
		ip = cmp.Or(ip, pods[i].Status.HostIP)
	}

	return ip
}

// readLogs tests whether kubectl logs works, by reading the log of one of Keel's own pods through the given client. The
// outcome is empty if there is no such pod, or if the API server only answered that it is overloaded.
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
	case p.Connection == v1alpha1.OutcomeFailed:
		// If the replicas on other nodes are unreachable too, the outcome says nothing about this node. The network
		// plugin may isolate the pods with its own kind of policy.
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

// connect tests whether pod is reachable from another node, by connecting to the TCP port of its
// readiness or liveness probe. The outcome is empty if there is no routable probe address, or if
// the controller runs on the pod's own node.
func (o Observer) connect(ctx context.Context, pod *corev1.Pod) v1alpha1.Outcome {
	address := probeAddress(pod)
	if !netprobe.IsRoutable(address) || pod.Spec.NodeName == o.Node {
		return ""
	}

	return outcomeOf(o.Network.Connect(ctx, address) == nil)
}

// ConnectTo tests from another node whether each port of a check Pod accepts connections. It returns the value for
// CheckPodResult.Connections.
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

// connectFromPeer asks the agent on another node to connect to the addresses, for a Pod that runs on the controller's
// own node. It returns nil if there is no other healthy node, and empty outcomes if the agent does not answer.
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

// allReplicas reports whether a pod has running replicas on other nodes, and the given function reports all of them as
// failing. A replica is a pod with the same controlling owner. At most maxReplicas are examined.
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

// observeDNS returns the values for Observation.DNSPods and Observation.DNSQuery. The agent uses them to distinguish an
// outage of cluster DNS from a fault of its own node.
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
		// Try again. A failure here excuses the node's own DNS failure, and one lost packet must not do that.
		if query == v1alpha1.OutcomeFailed {
			query = outcomeOf(resolves())
		}
	}

	return outcomeOf(len(servers) > 0), query, nil
}

// independentServer returns an address of cluster DNS that works regardless of the state of the given node, or "" if
// there is none. That is the Service address if no DNS pod runs on the node, and otherwise the IP of a DNS pod
// elsewhere.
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
