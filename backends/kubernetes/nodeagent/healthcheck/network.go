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
	// maxSamplePods is how many running pods are kept as samples for each kind of path. They are chosen from the oldest
	// maxCandidates pods. Several are needed, because a NetworkPolicy may isolate any one of them.
	maxSamplePods = 3
	maxCandidates = 16
	maxPorts      = 32
	// maxProbes limits concurrent probes, each of which takes a thread.
	maxProbes = 32
)

// The values of Path.From, which say where a connection starts.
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
	// Pod is the UID of the running pod in which the connection starts, if any.
	Pod string `json:"pod,omitempty"`
	// Port is a TCP port on which some pod of the node listens. The probe connects to that port of a check Pod instead,
	// so that it disturbs no application.
	Port int `json:"port,omitempty"`
}

func (p Path) needsNewPod() bool {
	return p.From == fromNewPod || p.From == fromAPIServer || p.Port != 0
}

// kind returns the path with its source pod cleared. Paths that test the same connection from different pods then
// compare equal.
func (p Path) kind() Path {
	p.Pod = ""
	return p
}

// name returns the name of the health check that tests this connection.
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
	// Refused is set if that problem is a policy of the cluster; see v1alpha1.CheckPodResult.
	Refused bool `json:"refused,omitempty"`

	// Ports, DNS and Policies describe the check Pod that ran before the update.
	Ports    []int               `json:"ports,omitempty"`
	DNS      v1alpha1.ClusterDNS `json:"dns,omitzero"`
	Policies string              `json:"policies,omitempty"`
}

// podRuntime is the part of cri.Runtime that lists pod sandboxes.
type podRuntime interface {
	Sandboxes(ctx context.Context, wanted func(uid string) bool) ([]cri.Sandbox, error)
}

// network implements the checks of the pod network. It finds the paths that work before an update, and probes them
// again afterwards.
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
	// apiServerRestarted returns when this node's API server came back from a restart, or the zero time.
	apiServerRestarted func() time.Time

	newPod singleflight.Group
}

func (checker Checker) network(before PodNetwork, spec Update) *network {
	request := v1alpha1.CheckPodRequest{Ports: before.Ports, Exec: !spec.Skips(v1alpha1.CheckPodExec), Sensitive: spec.Sensitive}

	return &network{
		before:    before,
		spec:      spec,
		runtime:   checker.runtime(),
		checkPods: checkPods{controller: checker.Controller, now: checker.Now, request: request},
		// Use KUBERNETES_PORT, because KUBERNETES_SERVICE_HOST may have been overridden to bypass the Service.
		service: strings.TrimPrefix(os.Getenv("KUBERNETES_PORT"), "tcp://"),
	}
}

// results maps each tested network connection to its error, or to nil if it works. A connection is
// missing if the pod from which it starts no longer runs.
type results map[Path]error

// firstBroken returns the error of the first broken connection, or nil. A connection is probed from several sample
// pods, and is broken only if it fails from all of those that still run.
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

// failingSamplePods returns the UID of the source pod of each connection in paths that has failed.
func (r results) failingSamplePods(paths []Path) (uids []string) {
	for _, p := range paths {
		if r[p] != nil {
			uids = append(uids, p.Pod)
		}
	}

	return uids
}

// record remembers which of the network connections in paths worked before an update, according to
// r. It adds those to n.Paths, with at most maxSamplePods source pods for each destination. If all
// connections of one health check failed, it adds that check's name to n.Broken.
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

// survey tests the connections to and from pods before an update, and returns those that work.
// notReady says why the Node is not Ready, or is nil. On such a Node, survey uses only the running
// pods, and starts no test Pod.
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

// newPodPaths returns the connections (paths) that can only be tested with a newly started check Pod. It omits those of
// checks that the rollout skips. The first path tests whether the Pod starts at all.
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
	outcomes := results{paths[0]: cmp.Or(notReady, errors.New("the check Pod did not run, or the controller did not answer"))}
	isBroken := func(p Path) bool { return p.From == fromNewPod && outcomes[p] != nil }

	for attempt := range health.BaselineAttempts {
		if notReady != nil || !slices.ContainsFunc(paths, isBroken) {
			break
		}

		_ = wait.Sleep(ctx, time.Duration(attempt)*health.Interval) // the request fails if ctx is done

		_ = n.checkPods.with(ctx, func(pod v1alpha1.CheckPodResult) { // outcomes has the error
			n.before.DNS = pod.Report.DNS
			n.before.Policies = pod.Policies
			n.before.Refused = pod.Refused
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

// untested returns a health.UnusableError which tells the user that no check Pod could test the change, and what to do
// about that.
func untested(check string, cause error) error {
	const format = "no check Pod could test the change (%v): fix that problem, or add %q to spec.rollout.skipChecks"

	return health.UnusableError(fmt.Sprintf(format, cause, check))
}

// PodPorts returns the sorted TCP ports on which the node's pods listen. It ignores errors, so the result may be
// incomplete.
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

// MergePorts returns the distinct ports of both lists, with the recent ports first. It returns at most maxPorts, which
// is as many as the checks probe.
func MergePorts(recent, older []int) (ports []int) {
	for _, port := range slices.Concat(recent, older) {
		if len(ports) < maxPorts && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}

	return ports
}

// samplePods returns the pods from which the given connections are tested. It omits pods that no longer run.
func (n *network) samplePods(ctx context.Context, paths []Path) ([]cri.Sandbox, error) {
	return n.runtime.Sandboxes(ctx, func(uid string) bool {
		return slices.ContainsFunc(paths, func(p Path) bool { return p.Pod == uid })
	})
}

// probe tries each network connection in paths once, in parallel. It skips connections that start
// in a pod that is not in running. fresh describes the newly started test Pod, if any connection
// involves one.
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

// errNoOtherNode means that a connection from another node to this one could not be tested: the
// controller runs on this node, and no other node is healthy.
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
	case p.From == fromRunningPod: // a running pod keeps the name server that it started with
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

// checks returns the health checks of the pod network. It omits a check if the baseline had no path to try for it, such
// as the ports of a node without pods.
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
		c.Optional = kind.From != fromNewPod // skipping a check from a new pod makes the update unverified

		if kind.Check == v1alpha1.CheckNewPod {
			c.Restarting = n.isKubeletReconnecting
		}

		checks = append(checks, c)
	}

	return checks
}

// isKubeletReconnecting reports whether the kubelet may not see new pods yet, because the API server on its node has
// restarted. A check Pod that runs proves that the kubelet has reconnected, and ends the wait early.
func (n *network) isKubeletReconnecting() bool {
	// client-go's reflector backs off for up to a minute before it resumes its watch. The new API server no longer has
	// that resource version, so the reflector backs off once more before it lists the pods.
	const reconnectTimeout = 2 * time.Minute

	restarted := n.apiServerRestarted()

	return n.checkPods.lastRun.Before(restarted) && n.checkPods.now().Sub(restarted) < reconnectTimeout
}

// check probes the network connections (paths) of one health check. If they fail, but a cause other than the update is
// likely, it returns health.ErrUnusable instead of the failure. Such causes are a check Pod that the cluster refused or
// modified, changed NetworkPolicies, and an outage of cluster DNS.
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

// A round holds the results of testing a set of network connections once, and the report of the
// test Pod if one was started for them.
type round struct {
	results
	pod v1alpha1.CheckPodResult
}

// run tests the network connections in paths. If they need a newly started test Pod, it tests all
// connections that need one, so that concurrent health checks can share a single Pod.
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
