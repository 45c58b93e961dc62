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

// portCheckTimeout bounds all connections of one pass.
const portCheckTimeout = time.Second

// A portCheck finds backends that are ready by their own probe, but refuse connections on the port of their Ingress.
// nginx answers 502 for those. A listener that has accepted once is not disturbed again.
type portCheck struct {
	dial     driver.DialFunc
	accepted map[listener]bool // as of the last pass
}

// A listener is a port of one run of a jail.
type listener struct {
	address netip.AddrPort
	pid     int // 0 for a replica, which is not listed while it restarts
}

// run gives an error to each Ingress that is ready but for such a backend.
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

		// Other errors are about the way from the host, which is not that of nginx.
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
				"%s refuses connections on port %d: name the port on which it listens inside its jail, not a published one",
				route.Backend.Service, route.Backend.Port)

			states[name] = state
		}
	}
}

// listeners returns where the requests for a backend of an Ingress end up.
func (d *desired) listeners(ingress string, backend apijail.Backend) (all []listener) {
	port := uint16(backend.Port)

	if d.isLocal(ingress) {
		jail := d.jails[backend.Service]
		return []listener{{address: netip.AddrPortFrom(jail.address, port), pid: jail.pid}}
	}

	service := d.services[backend.Service]

	// While the main port changes, each replica has its own.
	replicas := service.Replicas
	if port != service.VIP.Port() {
		replicas = clusterapi.OnPort(replicas, port)
	}

	for _, replica := range replicas {
		all = append(all, listener{address: replica})
	}

	return all
}
