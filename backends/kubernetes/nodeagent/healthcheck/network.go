package healthcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

const (
	// maxSamplePods is how many running pods are sampled for a path, out of the oldest maxCandidates. A NetworkPolicy
	// may isolate any of them.
	maxSamplePods = 3
	maxCandidates = 16
	maxPorts      = 32
	// maxProbes limits concurrent probes, each of which takes a thread.
	maxProbes = 32
)

// The origins of a Path.
const (
	fromNode       = "node"
	fromRunningPod = "running pod"
	fromNewPod     = "new pod"
	fromOtherNode  = "other node"
	fromAPIServer  = "API server"
)

// A Path is a network connection that worked before an update, such as from a pod to cluster DNS.
type Path struct {
	// Check is CheckNewPod, CheckService, CheckClusterDNS, CheckPodPorts or CheckPodExec.
	Check string `json:"check"`
	From  string `json:"from"`
	// Pod is the UID of the running pod.
	Pod string `json:"pod,omitempty"`
	// Port is one on which a pod of the node listens. The probe goes to a new pod, and disturbs no application.
	Port int `json:"port,omitempty"`
}

func (p Path) needsNewPod() bool {
	return p.From == fromNewPod || p.From == fromAPIServer || p.Port != 0
}

// kind is the same for the paths of all sample pods.
func (p Path) kind() Path {
	p.Pod = ""
	return p
}

// name returns the name of the check that a path belongs to.
func (p Path) name() string {
	if p.Check == v1alpha1.CheckNewPod || p.Check == v1alpha1.CheckPodExec {
		return p.Check
	}

	return v1alpha1.CheckVariant(p.Check, p.From)
}

// PodNetwork records what worked for the pods of a node before an update.
type PodNetwork struct {
	Paths []Path `json:"paths,omitempty"`
	// Broken names the checks for which no path worked.
	Broken []string `json:"broken,omitempty"`
	// Problem tells the user why a check Pod could not test the node.
	Problem string `json:"problem,omitempty"`

	// The rest describes the check Pod.
	Ports    []int               `json:"ports,omitempty"`
	DNS      v1alpha1.ClusterDNS `json:"dns,omitzero"`
	Policies string              `json:"policies,omitempty"`
}

// podRuntime is a cri.Runtime.
type podRuntime interface {
	Sandboxes(ctx context.Context, wanted func(uid string) bool) ([]cri.Sandbox, error)
}

// network probes the paths of a node's pods.
type network struct {
	before    PodNetwork
	spec      Update
	runtime   podRuntime
	checkPods checkPods
	// service is the address of the kubernetes Service.
	service   string
	isDNSDown func(context.Context) bool
	// haveNewPolicies reports whether the NetworkPolicies of all these pods have changed since the baseline.
	haveNewPolicies func(ctx context.Context, uids []string) bool

	newPod singleflight.Group
}

func (checker Checker) network(before PodNetwork, spec Update) *network {
	request := v1alpha1.CheckPodRequest{Ports: before.Ports, Exec: !spec.Skips(v1alpha1.CheckPodExec), Sensitive: spec.Sensitive}

	return &network{
		before:    before,
		spec:      spec,
		runtime:   checker.runtime(),
		checkPods: checkPods{controller: checker.Controller, now: checker.Now, request: request},
		// KUBERNETES_SERVICE_HOST may be set to bypass the Service.
		service: strings.TrimPrefix(os.Getenv("KUBERNETES_PORT"), "tcp://"),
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

// record adds the paths that work, with a few sample pods for each kind.
func (n *PodNetwork) record(paths []Path, r results) {
	samplePods := map[Path]int{}
	works := map[string]bool{}

	for _, p := range paths {
		if err, tried := r[p]; tried && err == nil && samplePods[p.kind()] < maxSamplePods {
			samplePods[p.kind()]++
			works[p.name()] = true
			n.Paths = append(n.Paths, p)
		}
	}

	for _, p := range paths {
		isBroken := r[p] != nil && !errors.Is(r[p], health.ErrUnusable) && !works[p.name()]

		if isBroken && !slices.Contains(n.Broken, p.name()) {
			n.Broken = append(n.Broken, p.name())
		}
	}
}

// survey returns what works now. notReady is why the node can start no pod, if that is known.
func (n *network) survey(ctx context.Context, notReady error) PodNetwork {
	pods, _ := n.runtime.Sandboxes(ctx, func(string) bool { return true }) // another check reports the error
	pods = slices.DeleteFunc(pods, func(pod cri.Sandbox) bool { return pod.IP == "" })

	surveyRunning := func(check string) {
		var paths []Path
		for _, pod := range pods[:min(len(pods), maxCandidates)] {
			paths = append(paths, Path{Check: check, From: fromRunningPod, Pod: pod.UID})
		}

		n.before.record(paths, n.probe(ctx, paths, pods, v1alpha1.CheckPodResult{}))
	}

	if n.service != "" {
		surveyRunning(v1alpha1.CheckService)
	}
	if !n.spec.Skips(v1alpha1.CheckNewPod) {
		n.surveyNewPod(ctx, pods, notReady)
	}
	if n.before.DNS.Server != "" {
		surveyRunning(v1alpha1.CheckClusterDNS)
	}

	return n.before
}

// newPodPaths returns the paths from a new pod, and then those to it.
func (n *network) newPodPaths() []Path {
	paths := []Path{
		{Check: v1alpha1.CheckNewPod, From: fromNewPod},
		{Check: v1alpha1.CheckService, From: fromNewPod},
		{Check: v1alpha1.CheckClusterDNS, From: fromNewPod},
		{Check: v1alpha1.CheckPodExec, From: fromAPIServer},
	}

	for _, port := range n.before.Ports {
		paths = append(paths,
			Path{Check: v1alpha1.CheckPodPorts, From: fromNode, Port: port},
			Path{Check: v1alpha1.CheckPodPorts, From: fromOtherNode, Port: port},
		)

		if working := n.before.Paths; len(working) > 0 {
			paths = append(paths, Path{Check: v1alpha1.CheckPodPorts, From: fromRunningPod, Pod: working[0].Pod, Port: port})
		}
	}

	return slices.DeleteFunc(paths, func(p Path) bool { return n.spec.Skips(p.Check) })
}

func (n *network) surveyNewPod(ctx context.Context, running []cri.Sandbox, notReady error) {
	paths := n.newPodPaths()
	outcomes := results{paths[0]: cmp.Or(notReady, errors.New("it did not run, or the controller did not answer"))}
	isBroken := func(p Path) bool { return p.From == fromNewPod && outcomes[p] != nil }

	for attempt := range health.BaselineAttempts {
		if notReady != nil || !slices.ContainsFunc(paths, isBroken) {
			break
		}

		_ = wait.Sleep(ctx, time.Duration(attempt)*health.Interval) // the request fails if ctx is done

		_ = n.checkPods.with(ctx, func(pod v1alpha1.CheckPodResult) { // outcomes has the error
			n.before.DNS = pod.Report.DNS
			n.before.Policies = pod.Policies
			outcomes = n.probe(ctx, paths, running, pod)
		})
	}

	if outcomes[paths[0]] != nil {
		paths = paths[:1]
	}

	n.before.record(paths, outcomes)

	if i := slices.IndexFunc(paths, isBroken); i >= 0 {
		n.before.Problem = untested(paths[i].Check, outcomes[paths[i]]).Error()
	}
}

// untested explains why a check with a check Pod says nothing about a revision.
func untested(check string, cause error) error {
	const format = "no check Pod could test the change (%v): correct that, or add %q to spec.rollout.skipChecks"

	return health.UnusableError(fmt.Sprintf(format, cause, check))
}

// PodPorts returns the TCP ports on which the node's pods listen, as far as that can be told.
func (checker Checker) PodPorts(ctx context.Context) []int {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()

	pods, _ := checker.runtime().Sandboxes(ctx, func(string) bool { return true }) // a check reports the error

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

// probe tries each path once.
func (n *network) probe(ctx context.Context, paths []Path, running []cri.Sandbox, fresh v1alpha1.CheckPodResult) results {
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

// errNoOtherNode is the outcome of a path from another node, if the controller runs on the only healthy one.
const errNoOtherNode = health.UnusableError("no other node could be asked to connect")

func (n *network) try(ctx context.Context, p Path, samplePod cri.Sandbox, fresh v1alpha1.CheckPodResult) error {
	switch {
	case p.needsNewPod() && fresh.Start != v1alpha1.OutcomePassed:
		return errors.New(fresh.Message)
	case p.Check == v1alpha1.CheckPodExec:
		return execError(fresh.Exec)
	case p.Check == v1alpha1.CheckPodPorts:
		return n.tryPort(ctx, p, samplePod, fresh)
	case p.From == fromRunningPod && p.Check == v1alpha1.CheckService:
		return samplePod.Network().Connect(ctx, n.service)
	case p.From == fromRunningPod: // it keeps its name server
		return samplePod.Network().ResolveInCluster(ctx, n.before.DNS.Server, n.before.DNS.Domain)
	case p.Check == v1alpha1.CheckService && fresh.Report.ServiceError != "":
		return errors.New(fresh.Report.ServiceError)
	case p.Check == v1alpha1.CheckClusterDNS && fresh.Report.DNSError != "":
		return errors.New(fresh.Report.DNSError)
	default:
		return nil
	}
}

func execError(outcome v1alpha1.Outcome) error {
	switch outcome {
	case v1alpha1.OutcomePassed:
		return nil
	case v1alpha1.OutcomeFailed:
		return errors.New("kubectl exec no longer works in the pods of this node")
	default:
		return health.UnusableError("the cluster does not allow kubectl exec")
	}
}

func (n *network) tryPort(ctx context.Context, p Path, samplePod cri.Sandbox, fresh v1alpha1.CheckPodResult) error {
	if p.From == fromOtherNode {
		if len(fresh.Connections) != len(n.before.Ports) {
			return errNoOtherNode
		}

		switch fresh.Connections[slices.Index(n.before.Ports, p.Port)] {
		case v1alpha1.OutcomePassed:
			return nil
		case v1alpha1.OutcomeFailed:
			return fmt.Errorf("port %d of a new pod cannot be reached from another node", p.Port)
		default: // that node's agent has not answered yet
			return health.ErrUnconfirmed
		}
	}

	from := netprobe.Own
	if p.From == fromRunningPod {
		from = samplePod.Network()
	}

	if from.Connect(ctx, net.JoinHostPort(fresh.IP, strconv.Itoa(p.Port))) != nil {
		return fmt.Errorf("port %d of a new pod cannot be reached", p.Port)
	}

	return nil
}

// checks leaves out those that had nothing to try, such as the ports of a node without pods.
func (n *network) checks() (checks []health.Check) {
	for _, kind := range []Path{
		{Check: v1alpha1.CheckNewPod, From: fromNewPod},
		{Check: v1alpha1.CheckService, From: fromRunningPod},
		{Check: v1alpha1.CheckService, From: fromNewPod},
		{Check: v1alpha1.CheckClusterDNS, From: fromRunningPod},
		{Check: v1alpha1.CheckClusterDNS, From: fromNewPod},
		{Check: v1alpha1.CheckPodPorts, From: fromNode},
		{Check: v1alpha1.CheckPodPorts, From: fromRunningPod},
		{Check: v1alpha1.CheckPodPorts, From: fromOtherNode},
		{Check: v1alpha1.CheckPodExec, From: fromAPIServer},
	} {
		paths := slices.DeleteFunc(slices.Clone(n.before.Paths), func(p Path) bool { return p.name() != kind.name() })
		if len(paths) == 0 && !slices.Contains(n.before.Broken, kind.name()) {
			continue
		}

		c := optional(kind.name(), len(paths) > 0, always(untilDisproved(func(ctx context.Context) error { return n.check(ctx, paths) })))
		c.PassedBefore = len(paths) > 0
		c.Optional = kind.From != fromNewPod // without these, a node proves nothing

		checks = append(checks, c)
	}

	return checks
}

// check tries the paths of one check.
func (n *network) check(ctx context.Context, paths []Path) error {
	kind := paths[0]

	found, err := n.run(ctx, paths)
	if err != nil {
		return err
	}

	err = found.firstBroken(paths)

	isRefused := kind.needsNewPod() && (found.pod.Start == "" || found.pod.Policies != n.before.Policies)
	hasSameDNS := !kind.needsNewPod() || found.pod.Report.DNS == n.before.DNS

	switch {
	case err == nil:
		return nil
	case isRefused:
		return untested(v1alpha1.CheckNewPod, err)
	case kind.From == fromRunningPod && n.haveNewPolicies(ctx, found.failingSamplePods(paths)):
		return health.ErrUnusable
	case kind.Check == v1alpha1.CheckClusterDNS && hasSameDNS && n.isDNSDown(ctx):
		return health.ErrUnusable
	default:
		return err
	}
}

// A round is one attempt at some paths, with its check Pod if they need one.
type round struct {
	results
	pod v1alpha1.CheckPodResult
}

// run tries at least the given paths. The checks that run at the same time share one check Pod.
func (n *network) run(ctx context.Context, paths []Path) (round, error) {
	running, err := n.samplePods(ctx, n.before.Paths)
	if err != nil {
		return round{}, err
	}

	if !paths[0].needsNewPod() {
		return round{results: n.probe(ctx, paths, running, v1alpha1.CheckPodResult{})}, nil
	}

	paths = slices.DeleteFunc(slices.Clone(n.before.Paths), func(p Path) bool { return !p.needsNewPod() })

	return share(&n.newPod, func() (found round, err error) {
		err = n.checkPods.with(ctx, func(pod v1alpha1.CheckPodResult) {
			found = round{results: n.probe(ctx, paths, running, pod), pod: pod}
		})

		return found, err
	})
}
