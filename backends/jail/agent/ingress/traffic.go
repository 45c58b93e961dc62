package ingress

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
)

const (
	// settleTime is how long a jail is still considered busy after nginx has switched away from it. An old nginx worker
	// may have accepted a client whose request has not arrived yet, and will send that request to the old backend.
	settleTime = 500 * time.Millisecond

	// recentTime is how long a jail is still listed as a recent backend after nginx has switched away from it.
	recentTime = time.Minute

	// maxGrace is the longest grace period that a jail can have.
	maxGrace = time.Hour

	// servicePrefix begins the ID of a Service, which tells it from a jail with the same name.
	servicePrefix = "service/"
)

// Traffic tracks which jails nginx sends requests to, so that the manager stops a backend only after its requests have
// finished. It implements manager.Traffic, and is safe for concurrent use.
//
// In a cluster, Traffic tracks Services too, so that a former backend remains reachable until nginx has left it.
type Traffic struct {
	stored        *Standalone
	isConnectedTo func(pid int, peer netip.Addr) (bool, error)
	now           func() time.Time

	mu       sync.Mutex
	nginxPID int                  // 0 if nginx is not running
	known    time.Time            // when this agent process first confirmed a configuration, or zero
	active   map[string]bool      // the backends that may receive new requests: jails by name, Services by ID
	left     map[string]time.Time // when each former backend stopped receiving new requests
}

// NewTraffic returns a Traffic for the Ingresses of a single host. The isConnectedTo argument is
// [driver.Driver.IsConnectedTo]. If it is nil, Traffic cannot see open connections, and waits for the whole grace
// period while nginx is running.
func NewTraffic(stored *Standalone, isConnectedTo func(int, netip.Addr) (bool, error), now func() time.Time) *Traffic {
	return &Traffic{
		stored:        stored,
		isConnectedTo: isConnectedTo,
		now:           now,
		active:        map[string]bool{},
		left:          map[string]time.Time{},
	}
}

// IsBackend reports whether an Ingress routes requests to a jail. If the stored Ingresses are unreadable, it returns
// true, because any jail might be a backend.
func (t *Traffic) IsBackend(jail string) bool {
	record, err := t.stored.load()
	if err != nil {
		return true
	}

	leadsToJail := func(route apijail.Route) bool { return route.Backend.Service == jail }

	for _, stored := range record.Ingresses {
		if slices.ContainsFunc(stored.Ingress.Spec.Routes(), leadsToJail) {
			return true
		}
	}

	return false
}

// WasBackend reports whether a jail has recently received requests, but no Ingress routes to it any more.
func (t *Traffic) WasBackend(jail string) bool {
	t.mu.Lock()
	wasUsed := t.active[jail] || !t.left[jail].IsZero()
	t.mu.Unlock()

	return wasUsed && !t.IsBackend(jail)
}

// recent returns the jails and the Services to which a current or an outgoing nginx worker may still connect, in no
// particular order.
func (t *Traffic) recent() (jails, services []string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	backends := slices.Collect(maps.Keys(t.active))

	for backend, since := range t.left {
		if t.now().Sub(since).Abs() < recentTime {
			backends = append(backends, backend)
		}
	}

	for _, backend := range backends {
		if name, isService := strings.CutPrefix(backend, servicePrefix); isService {
			services = append(services, name)
		} else {
			jails = append(jails, backend)
		}
	}

	return jails, services
}

// IsDrained reports whether a jail can be stopped without interrupting requests. Two conditions must hold. First, nginx
// sends no new requests to the jail. Second, nginx has closed its connections to the jail, or the grace period has
// passed.
func (t *Traffic) IsDrained(jail string, address netip.Addr, grace time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.known.IsZero() || t.active[jail] {
		return false
	}

	since, hasLeft := t.left[jail]
	if !hasLeft {
		since = t.known // the jail may have been a backend before the agent restarted
	}

	switch waited := t.now().Sub(since).Abs(); {
	case t.nginxPID == 0, waited >= max(grace, settleTime):
		return true
	case waited < settleTime, t.isConnectedTo == nil:
		return false
	}

	isConnected, err := t.isConnectedTo(t.nginxPID, address)

	return err == nil && !isConnected
}

// expect marks the given backends as receiving requests, just before nginx is reloaded to use them.
// The previous backends also remain marked until [Traffic.confirm] is called.
func (t *Traffic) expect(jails map[string]jailBackend, services ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	maps.Copy(t.active, activeBackends(jails, services))
}

// confirm records that nginx now sends new requests only to the given backends. For each backend
// that was dropped, it starts the grace period in which open requests may finish. nginxPID is 0 if
// nginx is not running.
func (t *Traffic) confirm(jails map[string]jailBackend, nginxPID int, services ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := t.now()
	active := activeBackends(jails, services)

	maps.DeleteFunc(t.left, func(_ string, since time.Time) bool { return now.Sub(since) > maxGrace })

	for jail := range t.active {
		if !active[jail] {
			t.left[jail] = now
		}
	}

	t.active = active
	t.nginxPID = nginxPID

	if t.known.IsZero() {
		t.known = now
	}
}

func activeBackends(jails map[string]jailBackend, services []string) map[string]bool {
	active := map[string]bool{}

	for _, jail := range jails {
		active[jail.name] = true
	}

	for _, service := range services {
		active[servicePrefix+service] = true
	}

	return active
}
