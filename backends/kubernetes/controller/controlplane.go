package controller

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/utils/keymutex"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/observation"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/wait"
)

// liveControlPlane implements observation.ControlPlane.
type liveControlPlane struct {
	cached    client.Client
	clientset kubernetes.Interface
	config    *rest.Config
	agents    AgentPods
	now       func() time.Time
	// asking serializes the calls of ConnectFrom for each node, because a NodeState holds only one ConnectionRequest.
	asking keymutex.KeyMutex
}

func (c liveControlPlane) Includes(ctx context.Context, name string) (bool, error) {
	var node corev1.Node
	err := c.cached.Get(ctx, client.ObjectKey{Name: name}, &node)

	return rollout.NewNode(&node).IsControlPlane(), client.IgnoreNotFound(err)
}

func (c liveControlPlane) Peers(ctx context.Context, of string) (member, worker string, _ error) {
	isDown, err := c.agents.down(ctx, c.cached)
	if err != nil {
		return "", "", err
	}

	var nodes corev1.NodeList
	if err := c.cached.List(ctx, &nodes, client.UnsafeDisableDeepCopy); err != nil {
		return "", "", err
	}

	states, err := listNodeStates(ctx, c.cached)
	if err != nil {
		return "", "", err
	}

	for i := range nodes.Items {
		switch n := rollout.NewNode(&nodes.Items[i]); {
		case n.Name == of, !n.Ready, n.Starting, n.Protected, isDown(n.Name):
		case states[n.Name] == nil: // an agent can only be asked through its NodeState
		case n.IsControlPlane():
			member = max(member, n.Name)
		default:
			worker = max(worker, n.Name)
		}
	}

	return member, worker, nil
}

func (c liveControlPlane) ConnectFrom(ctx context.Context, node string, addresses []string) []v1alpha1.Outcome {
	c.asking.LockKey(node)
	defer c.asking.UnlockKey(node) //nolint:errcheck // it never fails

	request := v1alpha1.ConnectionRequest{ID: c.now().UnixMicro(), Addresses: addresses}
	state := &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{Name: node}}

	base := state.DeepCopy()
	state.Spec.ConnectionRequest = &request

	// Use a merge patch, because the NodeState has no spec yet if the node has never had a slot.
	if c.cached.Patch(ctx, state, client.MergeFrom(base)) != nil {
		return nil
	}

	err := wait.Poll{Interval: 50 * time.Millisecond}.Until(ctx, func() (bool, error) {
		err := c.cached.Get(ctx, client.ObjectKey{Name: node}, state)
		return state.Status.ConnectionResult.RequestID == request.ID, err
	})
	if err != nil {
		return nil
	}

	return state.Status.ConnectionResult.Connections
}

// +kubebuilder:rbac:groups=discovery.k8s.io,namespace=default,resources=endpointslices,resourceNames=kubernetes,verbs=get

func (c liveControlPlane) APIServers(ctx context.Context) (addresses []string, _ error) {
	slice, err := c.clientset.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil || len(slice.Ports) == 0 || slice.Ports[0].Port == nil {
		return nil, client.IgnoreNotFound(err)
	}

	for _, endpoint := range slice.Endpoints {
		addresses = append(addresses, net.JoinHostPort(endpoint.Addresses[0], fmt.Sprint(*slice.Ports[0].Port)))
	}

	return addresses, nil
}

func (c liveControlPlane) Through(apiServer string) (observation.Pods, error) {
	config := rest.CopyConfig(c.config)
	config.Host = "https://" + apiServer
	config.ServerName = "kubernetes.default.svc"

	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, err
	}

	transport, err := rest.HTTPWrappersForConfig(config, &http.Transport{TLSClientConfig: tlsConfig, DisableKeepAlives: true})
	if err != nil {
		return nil, err
	}

	clientset, err := kubernetes.NewForConfigAndClient(config, &http.Client{Transport: transport})

	return livePods{clientset}, err
}

// +kubebuilder:rbac:groups=coordination.k8s.io,resources=leases,resourceNames=kube-scheduler;kube-controller-manager,verbs=get

func (c liveControlPlane) Lease(ctx context.Context, component string) (*coordinationv1.Lease, error) {
	return c.clientset.CoordinationV1().Leases(metav1.NamespaceSystem).Get(ctx, component, metav1.GetOptions{})
}

// setComponents fills in rollout.Node.Components from the cached mirror pods of the control plane.
func setComponents(ctx context.Context, cached client.Reader, nodes []*rollout.Node) error {
	var pods corev1.PodList

	err := cached.List(ctx, &pods, client.InNamespace(metav1.NamespaceSystem), controlPlanePods(), client.UnsafeDisableDeepCopy)

	for _, n := range nodes {
		if !n.IsControlPlane() {
			continue
		}

		n.Components = map[string]bool{}

		for i := range pods.Items {
			if pod := &pods.Items[i]; pod.Spec.NodeName == n.Name {
				n.Components[pod.Labels["component"]] = IsAlive(pod)
			}
		}
	}

	return err
}

// controlPlanePods selects the static pods of kubeadm and RKE2.
func controlPlanePods() client.MatchingLabels { return client.MatchingLabels{"tier": "control-plane"} }
