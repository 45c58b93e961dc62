package healthcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/core/change/health"
)

const (
	// newPodLifetime is how long the kubelet may leave the pod of a check alone.
	newPodLifetime = 2 * time.Second
	// inboundAttempts is high, because a request and its answer must fit into what is left of that.
	inboundAttempts = 2 * podAttempts
)

// inbound has the controller connect to a new pod. That pod stands in for those that a drain has evicted, and for
// those that have no probe on a port.
type inbound struct{ *outside }

// survey returns Connectivity.Inbound, without the ports that the check of Ready pods covers. seen may be nil.
func (in inbound) survey(ctx context.Context, ports []int, seen *v1alpha1.Observation) map[int]bool {
	if seen == nil {
		return nil
	}

	ports = slices.DeleteFunc(slices.Clone(ports), func(port int) bool {
		return slices.ContainsFunc(seen.Pods, func(pod v1alpha1.ObservedPod) bool {
			return pod.Connection != v1alpha1.OutcomeFailed && strings.HasSuffix(pod.ProbeAddress, fmt.Sprint(":", port))
		})
	})

	reached, _ := in.probe(ctx, ports) // what fails here is not required

	all := map[int]bool{}
	for _, port := range ports {
		all[port] = reached[port]
	}

	return all
}

// probe returns whether each port was reached, as far as that has become known.
func (in inbound) probe(ctx context.Context, ports []int) (map[int]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()

	reached := map[int]bool{}

	for attempt := 0; attempt < inboundAttempts && len(ports) > 0; attempt++ {
		if err := in.probeOnce(ctx, ports, reached); err != nil {
			return reached, err
		}

		// A failure is tried a second time, because the controller allows for no lost packet.
		ports = slices.DeleteFunc(slices.Clone(ports), func(port int) bool {
			isReached, isKnown := reached[port]
			return isReached || (isKnown && attempt > 0)
		})
	}

	return reached, nil
}

// probeOnce adds to reached. It returns health.ErrUnusable if the controller runs on this node.
func (in inbound) probeOnce(ctx context.Context, ports []int, reached map[int]bool) error {
	if err := in.asking.Acquire(ctx, 1); err != nil {
		return err
	}
	defer in.asking.Release(1)

	var unusable error

	err := in.runtime.WithNetworkedPod(ctx, func(fresh cri.Sandbox) {
		defer listen(ctx, fresh, ports)()

		outcomes, err := in.ask(ctx, fresh, ports)
		if err != nil {
			return
		}
		if len(outcomes) != len(ports) {
			unusable = health.ErrUnusable
			return
		}

		for i, port := range ports {
			// The failure of a pod that the kubelet has stopped says nothing.
			if passed := outcomes[i] == v1alpha1.OutcomePassed; passed || fresh.IsRunning() {
				reached[port] = passed
			}
		}
	})

	return errors.Join(err, unusable)
}

func (in inbound) ask(ctx context.Context, fresh cri.Sandbox, ports []int) ([]v1alpha1.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, newPodLifetime)
	defer cancel()

	request := v1alpha1.ObservationRequest{ID: in.now().UnixMicro()}
	for _, port := range ports {
		request.Addresses = append(request.Addresses, addressOf(fresh, port))
	}

	answer, err := in.observer.Observe(ctx, request)
	if err != nil {
		return nil, err
	}

	return answer.Connections, nil
}

// checks returns none if there was no port to try.
func (in inbound) checks() []health.Check {
	before := in.before.Connectivity.Inbound
	if len(before) == 0 {
		return nil
	}

	ports := slices.DeleteFunc(slices.Sorted(maps.Keys(before)), func(port int) bool { return !before[port] })

	// A port stays closed until it is reached. Otherwise each run without a result would reset the watchdog.
	latest := maps.Clone(before)

	run := func(ctx context.Context) error {
		reached, err := in.probe(ctx, ports) // another check reports a pod that does not start
		maps.Copy(latest, reached)

		closed := slices.IndexFunc(ports, func(port int) bool { return !latest[port] })

		switch {
		case closed >= 0:
			return fmt.Errorf("port %d of a new pod cannot be reached from another node", ports[closed])
		case errors.Is(err, health.ErrUnusable):
			return health.ErrUnusable
		case len(reached) < len(ports):
			return health.ErrUnconfirmed
		default:
			return nil
		}
	}

	name := v1alpha1.CheckVariant(v1alpha1.CheckPodPorts, fromOtherNode)

	return []health.Check{optional(name, len(ports) > 0, afterChange(run))}
}
