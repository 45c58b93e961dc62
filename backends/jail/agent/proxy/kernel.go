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

// maxProbeRate is the maximum number of replicas that one node probes per second.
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

// probed is the health of one replica, as the probes of a KernelPath have found it.
type probed struct {
	address    netip.AddrPort
	removed    time.Time // when the replica left its service; zero while the service lists it
	failing    bool      // the replica did not accept the last probe's connection
	unanswered int       // the number of consecutive probes without any answer
}

// NewKernelPath returns a KernelPath that sends its probes from the given source address, if that address is set. The
// KernelPath calls the changed function whenever a probe changes the state of a replica, so that the caller can call
// Route again.
func NewKernelPath(source netip.Addr, now func() time.Time, changed func()) *KernelPath {
	return &KernelPath{dialer: dialer{source: source}, changed: changed, now: now, replicas: map[driver.Flow]*probed{}}
}

// Route decides, for each virtual IP, which replicas get new connections and which are draining. It sets only the
// fields Replicas and Draining of each Frontend. The argument must contain every service that uses the kernel path.
// Call Route regularly, because it also updates the set of replicas to probe.
func (k *KernelPath) Route(services []clusterapi.Endpoints) map[netip.Addr]driver.Frontend {
	k.mu.Lock()
	defer k.mu.Unlock()

	inRotation := k.track(services)
	frontends := map[netip.Addr]driver.Frontend{}

	for flow, replica := range k.replicas {
		frontend := frontends[flow.VIP]

		switch {
		case replica.unanswered >= lostAfter:
			// The replica is unreachable. Leaving it out of both lists makes the driver clear its flows.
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

// track updates the set of replicas to health-check, so that it matches the given services. The
// result says for each of their replicas whether it gets regular traffic (true), or is only used as
// a last resort (false).
func (k *KernelPath) track(services []clusterapi.Endpoints) (inRotation map[driver.Flow]bool) {
	inRotation = map[driver.Flow]bool{}

	for _, service := range services {
		for i, address := range slices.Concat(service.Replicas, service.Standby) {
			flow := driver.Flow{VIP: service.VIP.Addr(), Replica: address.Addr()}
			inRotation[flow] = inRotation[flow] || i < len(service.Replicas)

			// If the address of a removed replica is listed again, discard the old probe results. The address may now
			// belong to a different jail.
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
			// Forget a removed replica only once its jail is unreachable or drainTimeout has passed. Until then, the
			// replica may be finishing requests, or may only be unready for a while.
			delete(k.replicas, flow)
		}
	}

	return inRotation
}

// Run probes all replicas repeatedly, until ctx is done.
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

// awaitTick waits for the next tick. It returns false if ctx is done first.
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

	// The address of a removed replica may now belong to another program, which should not receive our connections. So
	// probe only the closed port, as long as the jail answers there.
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
