package healthcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/wait"
)

const (
	// answerTimeout is how long to wait for the controller's answer. It is long enough for the election of a new
	// leader.
	answerTimeout = 20 * time.Second
	// observationInterval is the minimum time between two requests for an observation.
	observationInterval = 5 * time.Second
	// statusDelay is how long a failed probe may take to show in the status of its Pod.
	statusDelay = 5 * time.Second
)

// outside implements the health checks in which the controller probes this node and its pods from outside the node.
type outside struct {
	controller Controller
	runtime    podRuntime
	now        func() time.Time
	connect    func(ctx context.Context, address string) error
	// before is the observation from the baseline. It is nil if the controller did not answer then.
	before *v1alpha1.Observation
	dns    v1alpha1.ClusterDNS

	request     singleflight.Group
	lastRequest time.Time
}

func (checker Checker) outside(before *v1alpha1.Observation, dns v1alpha1.ClusterDNS) *outside {
	return &outside{
		controller: checker.Controller,
		runtime:    checker.runtime(),
		now:        checker.Now,
		connect:    netprobe.Own.Connect,
		before:     before,
		dns:        dns,
	}
}

// observe asks the controller to probe this node and its pods, and returns what it found. Concurrent callers share one
// request. If no answer arrives, observe returns health.ErrUnconfirmed, which is neither a failure nor a success.
func (o *outside) observe(ctx context.Context) (*v1alpha1.Observation, error) {
	return share(&o.request, func() (*v1alpha1.Observation, error) {
		if pause := o.lastRequest.Add(observationInterval).Sub(o.now()); pause > 0 {
			_ = wait.Sleep(ctx, pause) // the request fails if ctx is done
		}

		o.lastRequest = o.now()
		request := v1alpha1.ObservationRequest{ID: o.lastRequest.UnixMicro(), DNS: o.dns}

		ctx, cancel := context.WithTimeout(ctx, answerTimeout)
		defer cancel()

		observation, err := o.controller.Observe(ctx, request)
		if err != nil {
			return nil, health.ErrUnconfirmed
		}

		return observation, nil
	})
}

func hasBroken(before, after v1alpha1.Outcome) bool {
	return before == v1alpha1.OutcomePassed && after == v1alpha1.OutcomeFailed
}

// isDNSDown reports whether cluster DNS has failed for the rest of the cluster too.
func (o *outside) isDNSDown(ctx context.Context) bool {
	before := o.before
	if before == nil {
		return false
	}

	after, err := o.observe(ctx)

	return err == nil && (hasBroken(before.DNSPods, after.DNSPods) || hasBroken(before.DNSQuery, after.DNSQuery))
}

func hasNewPolicies(before, after *v1alpha1.Observation, uid string) bool {
	return before.NetworkPolicies[uid] != after.NetworkPolicies[uid]
}

// haveNewPolicies reports whether the NetworkPolicies of all the given pods have changed since the baseline. It returns
// false if the controller does not answer.
func (o *outside) haveNewPolicies(ctx context.Context, uids []string) bool {
	before := o.before
	if before == nil {
		return false
	}

	after, err := o.observe(ctx)
	isUnchanged := func(uid string) bool { return !hasNewPolicies(before, after, uid) }

	return err == nil && !slices.ContainsFunc(uids, isUnchanged)
}

func (o *outside) checks(minReady time.Duration) []health.Check {
	before := o.before

	pods := optional(v1alpha1.CheckReadyPods, before != nil, afterChange(o.podsCheck(minReady)))
	pods.Optional = false // every cluster has a controller
	pods.QuotesConfig = false

	hadLogs := before != nil && before.Logs == v1alpha1.OutcomePassed

	return []health.Check{pods, optional(v1alpha1.CheckPodLogs, hadLogs, afterChange(o.checkLogs))}
}

// controlPlaneChecks returns the check that the cluster can still use this node's part of the control plane. It returns
// nil for a worker.
func (o *outside) controlPlaneChecks() []health.Check {
	if o.before == nil || len(o.before.ControlPlane) == 0 {
		return nil
	}

	run := always(untilDisproved(o.checkControlPlane))

	return []health.Check{{Name: v1alpha1.CheckControlPlane, Run: run, Slow: true, PassedBefore: true}}
}

func (o *outside) checkControlPlane(ctx context.Context) error {
	after, err := o.observe(ctx)
	if err != nil {
		return err
	}

	for _, probe := range slices.Sorted(maps.Keys(o.before.ControlPlane)) {
		switch outcome, isTried := after.ControlPlane[probe]; {
		case o.before.ControlPlane[probe] != v1alpha1.OutcomePassed:
		case outcome == v1alpha1.OutcomeFailed:
			return fmt.Errorf("%s no longer works", probe)
		case !isTried: // such as when the last worker is gone
			err = cmp.Or[error](err, health.UnusableError("nothing could test "+probe))
		case outcome == "":
			err = health.ErrUnconfirmed
		}
	}

	return err
}

// afterChange returns a check that passes while the update is still changing the host, and calls f afterwards.
func afterChange(f func(context.Context) error) func(context.Context, bool) error {
	return func(ctx context.Context, applied bool) error {
		if !applied {
			return nil
		}

		return f(ctx)
	}
}

func (o *outside) checkLogs(ctx context.Context) error {
	after, err := o.observe(ctx)

	switch {
	case err != nil, after.Logs == "":
		return health.ErrUnconfirmed
	case after.Logs == v1alpha1.OutcomeFailed:
		return errors.New("the API server gets no logs from the kubelet, so kubectl logs and exec fail")
	case hasBroken(o.before.Kubelet, after.Kubelet):
		return errors.New("another node can no longer connect to the kubelet, as kubectl exec and metrics-server do")
	default:
		return nil
	}
}

// podsCheck returns a check that fails if a pod has stopped working since the update began. The check returns
// health.ErrUnconfirmed until the slowest readiness probe has had time to fail. That wait is limited to 1.5 times the
// minReady duration.
func (o *outside) podsCheck(minReady time.Duration) func(context.Context) error {
	var watch *podWatch
	var start time.Time

	return func(ctx context.Context) error {
		if watch == nil {
			watch = newPodWatch(o.before, o.connect)
			start = o.now()
		}

		after, err := o.observe(ctx)
		if err != nil {
			return err
		}

		uid, problem := watch.firstBroken(ctx, after)
		elapsed := o.now().Sub(start)

		switch {
		case errors.Is(problem, errNotReady) && elapsed < time.Duration(watch.pods[uid].before.ProbeSeconds)*time.Second:
			return health.ErrUnconfirmed // a restarted kubelet reports a pod as Ready only after its next probe
		case problem != nil:
			return fmt.Errorf("pod %s %w", o.nameOf(ctx, string(uid)), problem)
		case elapsed < min(watch.probeTime, minReady+minReady/2):
			return health.ErrUnconfirmed
		case watch.hasLostSamplePod:
			return health.ErrUnusable
		default:
			return nil
		}
	}
}

func (o *outside) nameOf(ctx context.Context, uid string) string {
	if strings.Contains(uid, "/") { // a static pod
		return uid
	}

	if pods, _ := o.runtime.Sandboxes(ctx, func(other string) bool { return other == uid }); len(pods) > 0 {
		return pods[0].Name
	}

	return "with UID " + uid
}
