// Package healthcheck has the built-in health checks of a Kubernetes node. They ask what the users of a cluster
// would: whether pods start, stay Ready, reach a Service, resolve names and get their images.
//
// Each check compares the node with a Baseline from before the update, and requires only what worked then.
package healthcheck

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/internal/process"
	"github.com/tlspu/keel/core/change/health"
)

// An Observer requests the controller's view of this node, such as which of its pods are Ready. It waits for the
// answer until ctx is done.
type Observer interface {
	Observe(ctx context.Context, request v1alpha1.ObservationRequest) (*v1alpha1.Observation, error)
}

// A Checker provides the built-in health checks of one Kubernetes node, such as whether a new pod starts.
type Checker struct {
	Client   *kubeclient.Client
	Observer Observer
	Node     string
	Root     string // of the host's file system
	Now      func() time.Time
}

// Baseline records what worked on a node before an update, so that the health checks require only that afterwards. It
// is stored, and may hold data of Secrets.
type Baseline struct {
	// Problems are the types of the conditions that reported one.
	Problems []string `json:"problems,omitempty"`
	// Allocatable has pods, bytes and millicores by resource name.
	Allocatable map[string]int64 `json:"allocatable,omitempty"`
	// Boot identifies the host's boot, if that is known.
	Boot string `json:"boot,omitempty"`

	Programs []Program `json:"programs,omitempty"`
	// KernelArguments are the arguments that the files of the boot loader declared.
	KernelArguments []string `json:"kernelArguments,omitempty"`

	Connectivity Connectivity `json:"connectivity,omitzero"`
	// Observation is nil if the controller did not answer.
	Observation *v1alpha1.Observation `json:"observation,omitempty"`
}

// Connectivity records which connections worked before an update: to Services, name servers, registries and pods.
type Connectivity struct {
	ClusterDNS ClusterDNS `json:"clusterDNS,omitzero"`
	Paths      []Path     `json:"paths,omitempty"`
	// NameServers has the best answer of the name servers of the host, and of those that the kubelet gives to pods.
	NameServers map[string]Answer `json:"nameServers,omitempty"`
	Registries  []Registry        `json:"registries,omitempty"`
	// Inbound says, by port, whether another node could connect to a new pod.
	Inbound map[int]bool `json:"inbound,omitempty"`
}

// An Answer is how a name server or a registry responded: Unreachable, Refused or Served. A higher value is better.
type Answer int

// The answers.
const (
	Unreachable Answer = iota
	Refused
	Served
)

// Baseline describes the node before an update. formerPorts are the PodPorts from before a drain, which those pods
// will need when they return.
func (g Checker) Baseline(ctx context.Context, spec *v1alpha1.Rollout, formerPorts []int) (Baseline, error) {
	node, err := g.node(ctx)
	if err != nil {
		return Baseline{}, err
	}

	b := Baseline{Allocatable: map[string]int64{}, Boot: process.Boot(g.Root)}
	for _, name := range essentialResources() {
		b.Allocatable[string(name)] = allocatable(node, name)
	}

	for _, c := range node.Status.Conditions {
		if isProblem(c) {
			b.Problems = append(b.Problems, string(c.Type))
		}
	}

	if err := b.readFiles(g.Root, spec); err != nil {
		return b, err
	}

	g.survey(ctx, &b, spec, formerPorts)

	return b, ctx.Err()
}

// survey finds out what works. Whatever fails here is not required later.
func (g Checker) survey(ctx context.Context, b *Baseline, spec *v1alpha1.Rollout, formerPorts []int) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	b.Connectivity.ClusterDNS, _ = readClusterDNS(g.Root)

	network := g.network(b.Connectivity)
	outside := g.outside(*b)
	ports := MergePorts(g.PodPorts(ctx), formerPorts)

	var probes sync.WaitGroup

	probes.Go(func() { b.Connectivity.Paths = network.survey(ctx, ports) })
	probes.Go(func() { b.Connectivity.NameServers = g.resolvers().survey(ctx) })
	probes.Go(func() {
		b.Observation, _ = outside.observe(ctx)
		b.Connectivity.Inbound = inbound{outside}.survey(ctx, ports, b.Observation)
	})

	if !spec.Skips(v1alpha1.CheckImagePull) {
		probes.Go(func() { b.Connectivity.Registries = surveyRegistries(ctx, g.runtime()) })
	}

	probes.Wait()
}

// Checks returns the checks for one update. A failure names the first that fails, so causes precede their effects.
func (g Checker) Checks(before Baseline, spec *v1alpha1.Rollout) []health.Check {
	runtime := g.runtime()
	lease := &leaseCheck{client: g.Client, node: g.Node, now: g.Now}
	status := func(ctx context.Context) error { return g.checkStatus(ctx, before) }

	outside := g.outside(before)
	network := g.network(before.Connectivity)
	network.isDNSDown = outside.isDNSDown
	network.haveNewPolicies = outside.haveNewPolicies

	ofNode := []health.Check{
		{Name: "API server", Run: always(g.Client.Dial)},
		// The kubelet takes up to 40 s to report the loss of its runtime.
		{Name: "container runtime", Run: always(runtime.Serves), Explain: cri.StartupError, QuotesConfig: true},
		{Name: "Node", Run: always(g.checkReady)},
		{Name: "kubelet Lease", Run: lease.run},
		{Name: v1alpha1.CheckNodeStatus, Run: always(status)},
		{Name: v1alpha1.CheckKubeletSettings, Run: always(g.checkKubelet), QuotesConfig: true},
		g.forwardingCheck(before),
		{Name: v1alpha1.CheckNewPod, Run: always(runtime.StartPod), Slow: true, QuotesConfig: true},
		g.resolvers().check(before.Connectivity.NameServers),
	}

	return slices.Concat(
		before.effectChecks(g.Root, g.Now),
		ofNode,
		network.checks(),
		inbound{outside}.checks(),
		pullChecks(runtime, before.Connectivity.Registries),
		outside.checks(spec.MinReady()),
	)
}

func (g Checker) runtime() cri.Runtime { return cri.Runtime{Root: g.Root} }

func always(f func(context.Context) error) func(context.Context, bool) error {
	return func(ctx context.Context, _ bool) error { return f(ctx) }
}

// optional returns a check of something that a healthy node may lack. isUsable says whether this one had it.
func optional(name string, isUsable bool, run func(context.Context, bool) error) health.Check {
	if !isUsable {
		run = func(context.Context, bool) error { return health.ErrUnusable }
	}

	return health.Check{Name: name, Run: run, Slow: true, Optional: true, QuotesConfig: true}
}

// share lets checks that run at the same time use one call of a costly function.
func share[T any](group *singleflight.Group, f func() (T, error)) (T, error) {
	result, err, _ := group.Do("", func() (any, error) { return f() })
	return result.(T), err
}
