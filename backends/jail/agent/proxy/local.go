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

// localServers runs the parts of a [driver.Local].
type localServers struct {
	stop map[string]func() // by all settings of the part
}

// update leaves the unchanged parts running. Established TCP connections continue, and count in relays.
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

	// First, because a new part may need the socket of an old one.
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
		case !errors.Is(err, syscall.EAFNOSUPPORT): // a kernel without IPv6
			problems[part.key] = err.Error()
		}
	}

	s.stop = running

	return problems
}
