package healthcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/singleflight"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubelet"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/drift"
)

const (
	// maxSamplePods is how many running pods are sampled for a path, out of the oldest maxCandidates. A NetworkPolicy
	// may isolate any of them.
	maxSamplePods = 3
	maxCandidates = 16
	maxPorts      = 32
	// podAttempts allows for the kubelet, which may stop a new pod in the middle of its probes.
	podAttempts = 3
	// maxProbes limits concurrent probes, each of which takes a thread.
	maxProbes = 32
)

// The origins of a Path.
const (
	fromNode       = "node"
	fromRunningPod = "running pod"
	fromNewPod     = "new pod"
	fromOtherNode  = "other node"
)

// A Path is a network connection that worked before an update, such as from a pod to cluster DNS.
type Path struct {
	// Check is CheckService, CheckClusterDNS or CheckPodPorts.
	Check string `json:"check"`
	From  string `json:"from"`
	// Pod is the UID of the running pod.
	Pod string `json:"pod,omitempty"`
	// Port is one on which a pod of the node listens. The probe goes to a new pod, and disturbs no application.
	Port int `json:"port,omitempty"`
}

func (p Path) needsNewPod() bool { return p.From == fromNewPod || p.Port != 0 }

// kind is the same for the paths of all sample pods.
func (p Path) kind() Path {
	p.Pod = ""
	return p
}

// ClusterDNS holds the name servers and the domain that the kubelet configures in new pods.
type ClusterDNS struct {
	Servers []string `json:"servers,omitempty"`
	Domain  string   `json:"domain,omitempty"`
}

func readClusterDNS(root string) (ClusterDNS, error) {
	settings, err := kubelet.Read(root)
	return ClusterDNS{Servers: settings.ClusterDNS, Domain: cmp.Or(settings.ClusterDomain, "cluster.local")}, err
}

func (d ClusterDNS) resolve(ctx context.Context, from netprobe.Network) error {
	err := errors.New("the kubelet has no clusterDNS")

	for _, server := range d.Servers {
		err = from.ResolveInCluster(ctx, server, d.Domain)
		if err == nil {
			break
		}
	}

	return err
}

// podRuntime is a cri.Runtime.
type podRuntime interface {
	Sandboxes(ctx context.Context, wanted func(uid string) bool) ([]cri.Sandbox, error)
	WithNetworkedPod(ctx context.Context, use func(cri.Sandbox)) error
}

// network probes the paths of a node's pods.
type network struct {
	before  Connectivity
	runtime podRuntime
	// service is the address of the kubernetes Service.
	service    string
	currentDNS func() (ClusterDNS, error)
	isDNSDown  func(context.Context) bool
	// haveNewPolicies reports whether the NetworkPolicies of all these pods have changed since the baseline.
	haveNewPolicies func(ctx context.Context, uids []string) bool

	newPod singleflight.Group
}

func (g Checker) network(before Connectivity) *network {
	return &network{
		before:  before,
		runtime: g.runtime(),
		// KUBERNETES_SERVICE_HOST may be set to bypass the Service.
		service:    strings.TrimPrefix(os.Getenv("KUBERNETES_PORT"), "tcp://"),
		currentDNS: func() (ClusterDNS, error) { return readClusterDNS(g.Root) },
	}
}

// results has the outcome of each path whose pod still runs.
type results map[Path]error

// firstBroken returns the error of a kind of path on which all remaining sample pods fail.
func (r results) firstBroken(paths []Path) error {
	works := map[Path]bool{}
	for p, err := range r {
		works[p.kind()] = works[p.kind()] || err == nil
	}

	for _, p := range paths {
		if err := r[p]; err != nil && !works[p.kind()] {
			return err
		}
	}

	return nil
}

// failingSamplePods returns the UIDs of the pods from which any of the paths fails.
func (r results) failingSamplePods(paths []Path) (uids []string) {
	for _, p := range paths {
		if r[p] != nil {
			uids = append(uids, p.Pod)
		}
	}

	return uids
}

// working returns the paths that work, with a few sample pods for each kind.
func (r results) working(paths []Path) (working []Path) {
	samplePods := map[Path]int{}

	for _, p := range paths {
		if err, tried := r[p]; tried && err == nil && samplePods[p.kind()] < maxSamplePods {
			samplePods[p.kind()]++
			working = append(working, p)
		}
	}

	return working
}

// survey returns the paths that work now, including those to the given ports of a new pod.
func (n *network) survey(ctx context.Context, ports []int) []Path {
	pods, _ := n.runtime.Sandboxes(ctx, func(string) bool { return true }) // another check reports the error
	pods = slices.DeleteFunc(pods, func(pod cri.Sandbox) bool { return pod.IP == "" })

	var ofRunning, ofNew []Path

	for _, check := range n.usableChecks() {
		ofNew = append(ofNew, Path{Check: check, From: fromNewPod})

		for _, pod := range pods[:min(len(pods), maxCandidates)] {
			ofRunning = append(ofRunning, Path{Check: check, From: fromRunningPod, Pod: pod.UID})
		}
	}

	working := n.probe(ctx, ofRunning, pods, cri.Sandbox{}).working(ofRunning)

	for _, port := range ports {
		ofNew = append(ofNew, Path{Check: v1alpha1.CheckPodPorts, From: fromNode, Port: port})

		if len(working) > 0 {
			ofNew = append(ofNew, Path{Check: v1alpha1.CheckPodPorts, From: fromRunningPod, Pod: working[0].Pod, Port: port})
		}
	}

	outcomes, _ := n.probeWithNewPods(ctx, ofNew) // another check reports the error

	return append(working, outcomes.working(ofNew)...)
}

func (n *network) usableChecks() (checks []string) {
	if n.service != "" {
		checks = append(checks, v1alpha1.CheckService)
	}
	if len(n.before.ClusterDNS.Servers) > 0 {
		checks = append(checks, v1alpha1.CheckClusterDNS)
	}

	return checks
}

// PodPorts returns the TCP ports on which the node's pods listen, as far as that can be told.
func (g Checker) PodPorts(ctx context.Context) []int {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()

	pods, _ := g.runtime().Sandboxes(ctx, func(string) bool { return true }) // a check reports the error

	var ports []int

	for _, pod := range pods {
		if pod.IP != "" {
			ports = append(ports, pod.Ports()...)
		}
	}

	slices.Sort(ports)

	return ports
}

// MergePorts returns as many distinct ports as the checker probes, the recent ones first.
func MergePorts(recent, older []int) (ports []int) {
	for _, port := range slices.Concat(recent, older) {
		if len(ports) < maxPorts && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}

	return ports
}

// samplePods returns those pods of the paths that still run.
func (n *network) samplePods(ctx context.Context, paths []Path) ([]cri.Sandbox, error) {
	return n.runtime.Sandboxes(ctx, func(uid string) bool {
		return slices.ContainsFunc(paths, func(p Path) bool { return p.Pod == uid })
	})
}

// probeWithNewPods has one pod for each direction. A connection to a pod fills its ARP cache, and would hide that
// it cannot find its gateway.
func (n *network) probeWithNewPods(ctx context.Context, paths []Path) (results, error) {
	outgoing := slices.DeleteFunc(slices.Clone(paths), func(p Path) bool { return p.From != fromNewPod })
	incoming := slices.DeleteFunc(slices.Clone(paths), func(p Path) bool { return p.From == fromNewPod })

	groups := [][]Path{outgoing}
	if len(incoming) > 0 {
		groups = append(groups, incoming)
	}

	outcomes := make([]results, len(groups))
	errs := make([]error, len(groups))

	drift.Parallel(len(groups), len(groups), func(i int) { outcomes[i], errs[i] = n.probeWithNewPod(ctx, groups[i]) })

	all := results{}
	for _, some := range outcomes {
		maps.Copy(all, some)
	}

	return all, cmp.Or(errs...)
}

// probeWithNewPod fails if no pod starts.
func (n *network) probeWithNewPod(ctx context.Context, paths []Path) (results, error) {
	pods, err := n.samplePods(ctx, paths)
	if err != nil {
		return nil, err
	}

	outcomes := results{}
	for _, p := range paths {
		if p.Pod == "" || slices.ContainsFunc(pods, func(pod cri.Sandbox) bool { return pod.UID == p.Pod && pod.IP != "" }) {
			outcomes[p] = health.ErrUnconfirmed
		}
	}

	var ports []int
	for _, p := range paths {
		ports = append(ports, p.Port)
	}

	for range podAttempts {
		err = n.runtime.WithNetworkedPod(ctx, func(fresh cri.Sandbox) {
			defer listen(ctx, fresh, ports)()

			if fresh.IsRunning() { // otherwise the kubelet was faster, which says nothing
				maps.Copy(outcomes, n.probe(ctx, paths, pods, fresh))
				paths = slices.DeleteFunc(slices.Clone(paths), func(p Path) bool { return outcomes[p] == nil })
			}
		})

		if err == nil && len(paths) == 0 {
			break
		}
	}

	return outcomes, err
}

// listen opens ports other than 0 in a new pod. If that fails, so do their probes.
func listen(ctx context.Context, fresh cri.Sandbox, ports []int) (stop func()) {
	listeners := map[int]net.Listener{}

	for _, port := range ports {
		if port == 0 || listeners[port] != nil || fresh.IP == "" {
			continue
		}

		if listener, err := fresh.Network().Listen(ctx, addressOf(fresh, port)); err == nil {
			listeners[port] = listener
		}
	}

	return func() {
		for _, listener := range listeners {
			_ = listener.Close() // nothing was accepted
		}
	}
}

func addressOf(pod cri.Sandbox, port int) string { return net.JoinHostPort(pod.IP, strconv.Itoa(port)) }

// probe tries each path once.
func (n *network) probe(ctx context.Context, paths []Path, running []cri.Sandbox, fresh cri.Sandbox) results {
	byUID := map[string]cri.Sandbox{}
	for _, pod := range running {
		byUID[pod.UID] = pod
	}

	paths = slices.DeleteFunc(slices.Clone(paths), func(p Path) bool { return p.Pod != "" && byUID[p.Pod].IP == "" })
	errs := make([]error, len(paths))

	drift.Parallel(len(paths), maxProbes, func(i int) { errs[i] = n.try(ctx, paths[i], byUID[paths[i].Pod], fresh) })

	outcomes := results{}
	for i, p := range paths {
		outcomes[p] = errs[i]
	}

	return outcomes
}

func (n *network) try(ctx context.Context, p Path, samplePod, fresh cri.Sandbox) error {
	origins := map[string]netprobe.Network{
		fromNode:       netprobe.Own,
		fromRunningPod: samplePod.Network(),
		fromNewPod:     fresh.Network(),
	}

	switch from := origins[p.From]; {
	case p.needsNewPod() && fresh.IP == "":
		return errors.New("the new pod has no address")
	case p.Check == v1alpha1.CheckService:
		return from.Connect(ctx, n.service)
	case p.Check == v1alpha1.CheckPodPorts:
		if from.Connect(ctx, addressOf(fresh, p.Port)) != nil {
			return fmt.Errorf("port %d of a new pod cannot be reached", p.Port)
		}

		return nil
	case p.From == fromRunningPod: // it keeps its name servers
		return n.before.ClusterDNS.resolve(ctx, from)
	default:
		current, err := n.currentDNS()
		if err != nil {
			return err
		}

		return current.resolve(ctx, from)
	}
}

func (n *network) checks() []health.Check {
	startsPod := func(ctx context.Context) error {
		_, err := n.newPodResults(ctx)
		return err
	}

	return []health.Check{
		optional(v1alpha1.CheckPodNetwork, true, always(startsPod)),
		n.check(v1alpha1.CheckService, fromRunningPod),
		n.check(v1alpha1.CheckService, fromNewPod),
		n.check(v1alpha1.CheckClusterDNS, fromRunningPod),
		n.check(v1alpha1.CheckClusterDNS, fromNewPod),
		n.check(v1alpha1.CheckPodPorts, fromNode),
		n.check(v1alpha1.CheckPodPorts, fromRunningPod),
	}
}

func (n *network) check(name, from string) health.Check {
	paths := slices.DeleteFunc(slices.Clone(n.before.Paths), func(p Path) bool { return p.Check != name || p.From != from })

	run := func(ctx context.Context) error {
		outcomes, err := n.resultsOf(ctx, paths)
		if err != nil {
			return err
		}

		err = outcomes.firstBroken(paths)

		switch {
		case err == nil, errors.Is(err, health.ErrUnconfirmed):
			return err
		case from == fromRunningPod && n.haveNewPolicies(ctx, outcomes.failingSamplePods(paths)):
			return health.ErrUnusable
		case name == v1alpha1.CheckClusterDNS && n.isOutage(ctx):
			return health.ErrUnusable
		default:
			return err
		}
	}

	return optional(v1alpha1.CheckVariant(name, from), len(paths) > 0, always(run))
}

func (n *network) resultsOf(ctx context.Context, paths []Path) (results, error) {
	if paths[0].needsNewPod() {
		return n.newPodResults(ctx)
	}

	pods, err := n.samplePods(ctx, paths)

	return n.probe(ctx, paths, pods, cri.Sandbox{}), err
}

func (n *network) newPodResults(ctx context.Context) (results, error) {
	paths := slices.DeleteFunc(slices.Clone(n.before.Paths), func(p Path) bool { return !p.needsNewPod() })

	return share(&n.newPod, func() (results, error) { return n.probeWithNewPods(ctx, paths) })
}

// isOutage reports whether cluster DNS fails for a reason other than the update.
func (n *network) isOutage(ctx context.Context) bool {
	before := n.before.ClusterDNS
	current, err := n.currentDNS()
	isUnchanged := err == nil && current.Domain == before.Domain && slices.Equal(current.Servers, before.Servers)

	return isUnchanged && n.isDNSDown(ctx)
}
