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

// The default ports of the control plane. See https://kubernetes.io/docs/reference/networking/ports-and-protocols.
const (
	defaultAPIPort = "6443"
	etcdClientPort = "2379"
	etcdPeerPort   = "2380"
	// supervisorPort is the port on which RKE2 nodes register with a server.
	supervisorPort = "9345"
)

// controlPlaneTimeout limits the total time for all probes of a control-plane node.
const controlPlaneTimeout = 8 * time.Second

// ControlPlane gives an Observer access to the control plane of the cluster.
type ControlPlane interface {
	// Includes reports whether a node is a control-plane node.
	Includes(ctx context.Context, node string) (bool, error)
	// Peers returns the names of a healthy control-plane node and a healthy worker, other than the given node. Either
	// name is "" if there is no such node.
	Peers(ctx context.Context, of string) (member, worker string, err error)
	// ConnectFrom asks the agent of a node to connect to each address, and returns one outcome for each. It returns nil
	// if the agent does not answer.
	ConnectFrom(ctx context.Context, node string, addresses []string) []v1alpha1.Outcome
	// APIServers returns the endpoints of the kubernetes Service, as IP:PORT.
	APIServers(ctx context.Context) ([]string, error)
	// Through returns a client that talks to the API server at the given IP:PORT, and opens a new connection for each
	// request.
	Through(apiServer string) (Pods, error)
	// Lease returns the Lease by which the replicas of a component elect their leader.
	Lease(ctx context.Context, component string) (*coordinationv1.Lease, error)
}

// outcomes maps the description of each probe to its outcome. It is the type of Observation.ControlPlane.
type outcomes = map[string]v1alpha1.Outcome

// A member is the control-plane node under observation.
type member struct {
	Observer
	name string
	pods []corev1.Pod
	ip   string
	// apiServers holds the addresses of all API servers in the cluster, as IP:PORT.
	apiServers []string
}

// observeControlPlane probes the services that the rest of the cluster needs from a control-plane node. It returns nil
// for a worker.
func (o Observer) observeControlPlane(ctx context.Context, node string, pods []corev1.Pod) (outcomes, error) {
	if len(pods) == 0 { // without a pod, the node's address is unknown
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

	// Other nodes make the connections. The controller cannot do so itself, because it may run on a worker, and a
	// hardened cluster lets only control-plane nodes reach etcd.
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

// advertisedIP returns the IP address at which other nodes reach the control plane of a node, given that node's pods.
// If the node has several addresses, only the probes of the kube-apiserver pod show which is the right one. Without
// that pod, advertisedIP returns the node's host IP.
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

// useAPIServer checks that this node's API server is an endpoint of the kubernetes Service. It then makes requests
// directly to that server, like a pod whose connection the Service has routed there.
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

// findLeaders checks that the scheduler and the controller manager each have a leader. This detects a component that
// passes its probes but never starts to work. If the updated node runs a standby, the leader on another node passes
// this check, so a setting that fails only in a leader is not detected.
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

// connectFrom asks the agent on the named node to connect to ports on the control-plane node m. The
// result has keys such as "a new connection to port 6443 from a worker", where "a worker" is role.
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

// connectToPeers asks this node's agent to connect to etcd on the other control-plane nodes. One successful connection
// is enough, because some of those nodes may be down.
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
