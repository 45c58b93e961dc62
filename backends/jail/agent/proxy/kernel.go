package proxy

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

// maxProbeRate, in replicas per second, bounds the load that one node causes.
const maxProbeRate = 200

// A KernelPath health-checks the replicas of services with dataPath: Kernel, and decides which of them get new
// connections. Unlike the proxy, the kernel cannot retry a connection on another replica, so the checks run all the
// time. It is safe for concurrent use.
type KernelPath struct {
	dialer  dialer
	changed func()
	now     func() time.Time

	mu       sync.Mutex
	replicas map[driver.Flow]*probed
}

type probed struct {
	address    netip.AddrPort
	removed    time.Time // zero while it is listed
	failing    bool      // it has not accepted the last probe
	unanswered int       // probes in a row without any answer
}

// NewKernelPath returns a KernelPath whose probes come from the address source, which is optional. It calls changed
// when Route would return something else.
func NewKernelPath(source netip.Addr, now func() time.Time, changed func()) *KernelPath {
	return &KernelPath{dialer: dialer{source: source}, changed: changed, now: now, replicas: map[driver.Flow]*probed{}}
}

// Route takes all services that use the kernel path, and returns the Replicas and Draining of
// each by its virtual IP. Call it regularly.
func (k *KernelPath) Route(services []clusterapi.Endpoints) map[netip.Addr]driver.Frontend {
	k.mu.Lock()
	defer k.mu.Unlock()

	inRotation := k.track(services)
	frontends := map[netip.Addr]driver.Frontend{}

	for flow, replica := range k.replicas {
		frontend := frontends[flow.VIP]

		switch {
		case replica.unanswered >= lostAfter:
			// Its flows are cleared.
		case inRotation[flow] && !replica.failing:
			frontend.Replicas = append(frontend.Replicas, replica.address)
		default:
			frontend.Draining = append(frontend.Draining, replica.address)
		}

		frontends[flow.VIP] = frontend
	}

	for _, frontend := range frontends {
		slices.SortFunc(frontend.Replicas, netip.AddrPort.Compare)
		slices.SortFunc(frontend.Draining, netip.AddrPort.Compare)
	}

	return frontends
}

// track brings the probed replicas up to date, and returns those that are not on standby.
func (k *KernelPath) track(services []clusterapi.Endpoints) (inRotation map[driver.Flow]bool) {
	inRotation = map[driver.Flow]bool{}

	for _, service := range services {
		for i, address := range slices.Concat(service.Replicas, service.Standby) {
			flow := driver.Flow{VIP: service.VIP.Addr(), Replica: address.Addr()}
			inRotation[flow] = inRotation[flow] || i < len(service.Replicas)

			// What was found out about a removed replica may not hold for the next one at its address.
			if known := k.replicas[flow]; known == nil || !known.removed.IsZero() {
				k.replicas[flow] = &probed{address: address}
			}
		}
	}

	now := k.now()

	for flow, replica := range k.replicas {
		_, listed := inRotation[flow]

		switch {
		case listed:
		case replica.removed.IsZero():
			replica.removed = now
		case replica.unanswered >= lostAfter, now.Sub(replica.removed).Abs() >= drainTimeout:
			// Until its jail is gone, it may be finishing requests, or only be unready for a while.
			delete(k.replicas, flow)
		}
	}

	return inRotation
}

// Run probes until ctx is done.
func (k *KernelPath) Run(ctx context.Context) {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()

	for {
		for batch := range slices.Chunk(k.all(), maxProbeRate) {
			var probes sync.WaitGroup
			for _, replica := range batch {
				probes.Go(func() { k.probe(ctx, replica) })
			}

			probes.Wait()

			if len(batch) == maxProbeRate && !awaitTick(ctx, ticker) {
				return
			}
		}

		if !awaitTick(ctx, ticker) {
			return
		}
	}
}

// awaitTick reports false if ctx is done first.
func awaitTick(ctx context.Context, ticker *time.Ticker) bool {
	select {
	case <-ticker.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func (k *KernelPath) all() []*probed {
	k.mu.Lock()
	defer k.mu.Unlock()

	return slices.Collect(maps.Values(k.replicas))
}

func (k *KernelPath) probe(ctx context.Context, replica *probed) {
	k.mu.Lock()
	address := replica.address
	removed := !replica.removed.IsZero()
	k.mu.Unlock()

	// The address of a removed replica may have passed to another program, which must not be troubled.
	if removed && k.dialer.reaches(ctx, address.Addr()) {
		return
	}

	accepts, reachable := k.dialer.examine(ctx, address)

	if ctx.Err() != nil {
		return
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	before := *replica
	replica.failing = !accepts
	replica.unanswered = min(replica.unanswered+1, lostAfter)

	if reachable {
		replica.unanswered = 0
	}

	if *replica != before {
		k.changed()
	}
}
