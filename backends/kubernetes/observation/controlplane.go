package observation

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/drift"
)

// See https://kubernetes.io/docs/reference/networking/ports-and-protocols.
const (
	defaultAPIPort = "6443"
	etcdClientPort = "2379"
	etcdPeerPort   = "2380"
	// supervisorPort is where the nodes of RKE2 register.
	supervisorPort = "9345"
)

// controlPlaneTimeout bounds all probes of a control-plane node.
const controlPlaneTimeout = 8 * time.Second

// ControlPlane gives an Observer access to the control plane of the cluster.
type ControlPlane interface {
	// Includes reports whether a node is a control-plane node.
	Includes(ctx context.Context, node string) (bool, error)
	// Peers names another control-plane node and a worker that are healthy. Either may be "".
	Peers(ctx context.Context, of string) (member, worker string, err error)
	// ConnectFrom has the agent of a node connect to each address. It returns nil without an answer.
	ConnectFrom(ctx context.Context, node string, addresses []string) []v1alpha1.Outcome
	// APIServers returns the endpoints of the kubernetes Service, as IP:PORT.
	APIServers(ctx context.Context) ([]string, error)
	// Through returns a client that makes a new connection to one API server for each request.
	Through(apiServer string) (Pods, error)
	// Lease returns the Lease by which the replicas of a component elect their leader.
	Lease(ctx context.Context, component string) (*coordinationv1.Lease, error)
}

// outcomes is Observation.ControlPlane.
type outcomes = map[string]v1alpha1.Outcome

// A member is the control-plane node under observation.
type member struct {
	Observer
	name string
	pods []corev1.Pod
	ip   string
	// apiServers are those of the whole cluster.
	apiServers []string
}

// observeControlPlane tries what the rest of the cluster needs from a node. It returns nil for a worker.
func (o Observer) observeControlPlane(ctx context.Context, node string, pods []corev1.Pod) (outcomes, error) {
	if len(pods) == 0 { // its address is unknown
		return nil, nil
	}

	if isMember, err := o.ControlPlane.Includes(ctx, node); !isMember {
		return nil, err
	}

	peer, worker, err := o.ControlPlane.Peers(ctx, node)
	if err != nil {
		return nil, err
	}

	m := member{Observer: o, name: node, pods: pods, ip: advertisedIP(pods)}

	m.apiServers, err = o.ControlPlane.APIServers(ctx)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, controlPlaneTimeout)
	defer cancel()

	// Only members may reach etcd on a hardened cluster, so the controller's own node is no place to look from.
	ofWorkers := []string{m.apiPort(), supervisorPort}
	ofMembers := append([]string{etcdClientPort, etcdPeerPort, kubeletPort}, ofWorkers...)

	probes := []func() outcomes{
		func() outcomes { return m.useAPIServer(ctx) },
		func() outcomes { return m.findLeaders(ctx) },
		func() outcomes { return m.connectFrom(ctx, peer, "another control-plane node", ofMembers) },
		func() outcomes { return m.connectFrom(ctx, worker, "a worker", ofWorkers) },
		func() outcomes { return m.connectToPeers(ctx) },
	}

	results := make([]outcomes, len(probes))
	drift.Parallel(len(probes), len(probes), func(i int) { results[i] = probes[i]() })

	all := outcomes{}
	for _, some := range results {
		maps.Copy(all, some)
	}

	return all, nil
}

// advertisedIP returns the address at which others reach the control plane on a node. If the node has several, only the
// probes of the API server tell.
func advertisedIP(pods []corev1.Pod) string {
	for i := range pods {
		if address := probeAddress(&pods[i]); pods[i].Labels["component"] == "kube-apiserver" && netprobe.IsRoutable(address) {
			ip, _, _ := net.SplitHostPort(address)
			return ip
		}
	}

	return hostIP(pods)
}

func (m member) apiPort() string {
	if len(m.apiServers) == 0 {
		return defaultAPIPort
	}

	_, port, _ := net.SplitHostPort(m.apiServers[0])

	return port
}

// useAPIServer makes the requests of a pod that the kubernetes Service has sent to this node.
func (m member) useAPIServer(ctx context.Context) outcomes {
	const endpoint = "this node's endpoint of the kubernetes Service"

	address := net.JoinHostPort(m.ip, m.apiPort())

	direct, err := m.ControlPlane.Through(address)
	if err != nil || !slices.Contains(m.apiServers, address) {
		return outcomes{endpoint: v1alpha1.OutcomeFailed}
	}

	_, err = direct.List(ctx, metav1.NamespaceSystem, metav1.ListOptions{Limit: 1})

	return outcomes{
		endpoint: v1alpha1.OutcomePassed,

		"a pod's request to this API server":   outcomeOf(err == nil),
		"kubectl logs through this API server": m.readLogs(ctx, direct, m.pods),
	}
}

// findLeaders notices a scheduler or a controller manager that passes its probes, but never begins to work.
func (m member) findLeaders(ctx context.Context) outcomes {
	found := outcomes{}

	for _, component := range []string{"kube-scheduler", "kube-controller-manager"} {
		needsNoLease := slices.ContainsFunc(m.pods, func(pod corev1.Pod) bool {
			c := pod.Spec.Containers[0]
			return pod.Labels["component"] == component && slices.Contains(slices.Concat(c.Command, c.Args), "--leader-elect=false")
		})

		lease, err := m.ControlPlane.Lease(ctx, component)
		found["the leader election of "+component] = outcomeOf(needsNoLease || (err == nil && isHeld(lease.Spec, m.Now())))
	}

	return found
}

func isHeld(lease coordinationv1.LeaseSpec, now time.Time) bool {
	if lease.RenewTime == nil || lease.LeaseDurationSeconds == nil {
		return false
	}

	return now.Sub(lease.RenewTime.Time) < time.Duration(*lease.LeaseDurationSeconds)*time.Second
}

// connectFrom has another node connect to this one. role describes that node.
func (m member) connectFrom(ctx context.Context, node, role string, ports []string) outcomes {
	if node == "" {
		return nil
	}

	var addresses []string
	for _, port := range ports {
		addresses = append(addresses, net.JoinHostPort(m.ip, port))
	}

	connections := make([]v1alpha1.Outcome, len(ports))
	copy(connections, m.ControlPlane.ConnectFrom(ctx, node, addresses))

	found := outcomes{}
	for i, port := range ports {
		found["a new connection to port "+port+" from "+role] = connections[i]
	}

	return found
}

// connectToPeers has this node connect to etcd on the others. One is enough, because another may be down.
func (m member) connectToPeers(ctx context.Context) outcomes {
	const probe = "a new connection to port " + etcdPeerPort + " of the other control-plane nodes"

	var addresses []string

	for _, server := range m.apiServers {
		if ip, _, _ := net.SplitHostPort(server); ip != m.ip {
			addresses = append(addresses, net.JoinHostPort(ip, etcdPeerPort))
		}
	}

	if len(addresses) == 0 {
		return nil
	}

	connections := m.ControlPlane.ConnectFrom(ctx, m.name, addresses)
	if connections == nil {
		return outcomes{probe: ""}
	}

	return outcomes{probe: outcomeOf(slices.Contains(connections, v1alpha1.OutcomePassed))}
}
