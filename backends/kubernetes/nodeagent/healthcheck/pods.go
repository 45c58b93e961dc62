package healthcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/drift"
)

// A podWatch tracks the pods that worked before an update. If such a pod fails, the update is normally blamed. The pod
// may be excused if it is unstable anyway (it fails and recovers by itself), if its NetworkPolicies have changed, or if
// its replicas on other nodes fail too. Pods that finish or are replaced are no longer tracked.
type podWatch struct {
	before  *v1alpha1.Observation
	pods    map[types.UID]*watchedPod
	connect func(ctx context.Context, address string) error
	// probeTime is the longest time that any of the pods may take to be reported as not Ready after it breaks.
	probeTime time.Duration
	// hasLostSamplePod is set once a pod has failed whose NetworkPolicies have also changed. Either the update or the
	// policy may be the cause, so the check can no longer verify the update.
	hasLostSamplePod bool
}

type watchedPod struct {
	before    v1alpha1.ObservedPod
	wasBroken bool
	flaps     bool
}

func newPodWatch(before *v1alpha1.Observation, connect func(context.Context, string) error) *podWatch {
	w := &podWatch{before: before, pods: map[types.UID]*watchedPod{}, connect: connect}

	for _, pod := range before.Pods {
		// Just after a rollback, a pod may accept connections and not be Ready yet.
		if pod.Ready || pod.Connection == v1alpha1.OutcomePassed {
			w.pods[pod.UID] = &watchedPod{before: pod, flaps: pod.Unsteady || !pod.Ready}
		}

		if pod.Ready && pod.ProbeSeconds > 0 {
			w.probeTime = max(w.probeTime, time.Duration(pod.ProbeSeconds)*time.Second+statusDelay)
		}
	}

	return w
}

var errNotReady = errors.New("is no longer Ready")

// errUnreachable is the problem of a pod that accepts connections, but only from its own node.
var errUnreachable = errors.New("cannot be reached from another node")

// problem returns nil if a pod works as it did before the update. Otherwise the error completes a sentence that begins
// with the pod's name, as in "is no longer Ready".
func (w *podWatch) problem(ctx context.Context, pod v1alpha1.ObservedPod) error {
	// Connect to the probe's port directly. That shows a failure at once, while the kubelet reports it only after
	// several probes.
	if pod.ProbeAddress != "" {
		if err := w.connect(ctx, pod.ProbeAddress); err != nil {
			return fmt.Errorf("cannot be probed: %w", err)
		}
	}

	switch {
	case hasBroken(w.pods[pod.UID].before.Connection, pod.Connection):
		return errUnreachable
	case !pod.Ready:
		return errNotReady
	default:
		return nil
	}
}

// firstBroken finds the first pod that the update seems to have broken. It returns the pod's UID and an error that
// describes the failure. The error is nil if there is no such pod. Each call also records which pods have failed and
// then recovered by themselves, because later failures of such a pod may be excused.
func (w *podWatch) firstBroken(ctx context.Context, after *v1alpha1.Observation) (uid types.UID, problem error) {
	isNew := func(pod v1alpha1.ObservedPod) bool { return w.pods[pod.UID] == nil }
	now := slices.DeleteFunc(slices.Clone(after.Pods), isNew)

	problems := make([]error, len(now))
	drift.Parallel(len(now), len(now), func(i int) { problems[i] = w.problem(ctx, now[i]) })

	for i, pod := range now {
		watched := w.pods[pod.UID]
		hasRecovered := watched.wasBroken && problems[i] == nil

		watched.flaps = watched.flaps || (hasRecovered && !watched.before.Settled)
		watched.wasBroken = problems[i] != nil

		// A changed NetworkPolicy may explain a failure, but not dropped packets from this node: a NetworkPolicy never
		// blocks traffic from the pod's own node.
		isDropped := errors.Is(problems[i], netprobe.ErrDropped)
		if watched.wasBroken && !isDropped && hasNewPolicies(w.before, after, string(pod.UID)) {
			w.hasLostSamplePod = true
			continue
		}

		// An application that flaps cannot cause dropped packets, or be reachable only from its own node. These network
		// failures are never excused.
		isUnreachable := isDropped || errors.Is(problems[i], errUnreachable)
		isExcused := watched.flaps || pod.FailsElsewhere

		if problem == nil && watched.wasBroken && (isUnreachable || !isExcused) {
			uid = pod.UID
			problem = problems[i]
		}
	}

	return uid, problem
}
