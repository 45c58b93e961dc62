package proxy

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
)

// localServers runs the background services that the jails of this host need: a DNS resolver for
// each jail, the relays for published ports, and a task that keeps the firewall rules loaded.
type localServers struct {
	stop map[string]func() // stops a running part; the key contains all settings of the part
}

// update starts and stops DNS resolvers, port relays and the firewall task to match local, and
// returns the errors of those that failed to start. Stopping a relay does not close its established
// TCP connections; relays tracks them until they end.
func (s *localServers) update(ctx context.Context, local driver.Local, relays *sync.WaitGroup) Problems {
	type part struct {
		key   string
		start func() (stop func(), err error)
	}

	wanted := map[string]part{}

	for _, resolver := range local.Resolvers {
		wanted[fmt.Sprint(resolver)] = part{resolver.Namespace, func() (func(), error) { return serveJail(ctx, resolver) }}
	}

	for _, port := range local.Ports {
		wanted[fmt.Sprint(port)] = part{port.Key(), func() (func(), error) { return servePort(ctx, port, relays) }}
	}

	if dir := local.Firewall; dir != "" {
		wanted[dir] = part{dir, func() (func(), error) { return firewall.Keep(ctx, dir) }}
	}

	// Stop the obsolete parts first, because a new part may need to listen on the same address.
	running := map[string]func(){}
	for settings, stop := range s.stop {
		if _, stays := wanted[settings]; stays {
			running[settings] = stop
		} else {
			stop()
		}
	}

	problems := Problems{}

	for settings, part := range wanted {
		if running[settings] != nil {
			continue
		}

		switch stop, err := part.start(); {
		case err == nil:
			running[settings] = stop
		case !errors.Is(err, syscall.EAFNOSUPPORT): // ignore the error of a kernel without IPv6
			problems[part.key] = err.Error()
		}
	}

	s.stop = running

	return problems
}
