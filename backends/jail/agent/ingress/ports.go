package ingress

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/agent/proxy"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/manager/probe"
)

// portCheckTimeout limits the total time for one round of test connections to the backends of all
// Ingresses.
const portCheckTimeout = time.Second

// A portCheck finds backends that pass their own readiness probe, but refuse connections on the port that their Ingress
// names. nginx would answer 502 for such a backend. Once a jail's port has accepted a test connection, it is not tested
// again.
type portCheck struct {
	dial     driver.DialFunc
	accepted map[listener]bool // the results of the last pass
}

// A listener identifies a port of a backend. It includes the PID, so that a restarted jail is tested again.
type listener struct {
	address netip.AddrPort
	pid     int // 0 for a replica of a Service, which is missing from the endpoints while it restarts
}

// run tests the backends of each ready Ingress. If every jail behind a backend refuses the connection, it marks the
// Ingress as not ready and sets its error.
func (p *portCheck) run(ctx context.Context, want *desired, states map[string]clusterapi.IngressState) {
	ctx, cancel := context.WithTimeout(ctx, portCheckTimeout)
	defer cancel()

	before := p.accepted
	p.accepted = map[listener]bool{}

	mayAccept := func(l listener) bool {
		var err error
		if !before[l] && !p.accepted[l] {
			err = probe.TCP(ctx, p.dial, l.address.String())
		}

		p.accepted[l] = err == nil

		// Only a refusal shows that the port is wrong. Other errors may come from the network path between the host and
		// the jail, and nginx uses a different path.
		return !proxy.IsRefused(err)
	}

	for name, state := range states {
		if !state.Ready {
			continue
		}

		for _, route := range want.Ingresses[name].Ingress.Spec.Routes() {
			if slices.ContainsFunc(want.listeners(name, route.Backend), mayAccept) {
				continue
			}

			state.Ready = false
			state.LastError = fmt.Sprintf(
				"%s refuses connections on port %d: in the Ingress, "+
					"use the port on which the program listens inside its jail, not a published host port",
				route.Backend.Service, route.Backend.Port)

			if route.Backend.Address != "" {
				state.LastError = route.Backend.String() + " refuses connections: start the program, and let it listen on that address"
			}

			states[name] = state
		}
	}
}

// listeners returns the addresses that finally receive the requests for a backend of an Ingress: the declared address,
// a jail of this host, or the replicas of a Service.
func (d *desired) listeners(ingress string, backend apijail.Backend) (all []listener) {
	port := uint16(backend.Port)

	if backend.Address != "" {
		return []listener{{address: backend.AddrPort()}}
	}

	if d.isLocal(ingress) {
		jail := d.jails[backend.Service]
		return []listener{{address: netip.AddrPortFrom(jail.address, port), pid: jail.pid}}
	}

	service := d.network.Services[backend.Service]

	// For the main port, use the port that each replica reports. While an update changes the main port, old and new
	// replicas listen on different ports.
	replicas := service.Replicas
	if port != service.VIP.Port() {
		replicas = clusterapi.OnPort(replicas, port)
	}

	for _, replica := range replicas {
		all = append(all, listener{address: replica})
	}

	return all
}
