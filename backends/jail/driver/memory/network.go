package memory

import (
	"bufio"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

type network struct{ m *Simulator }

func (n network) List(ctx context.Context) (net driver.Net, err error) {
	err = n.m.read(ctx, "list network", func(s *state) error {
		net = driver.Net{
			Bridges: map[string][]netip.Prefix{},
			Links:   maps.Clone(s.Links),
			Host:    maps.Clone(s.Host),
			Ports:   maps.Clone(s.Ports),
			Policy:  s.Policy,
		}
		for name, addresses := range s.Bridges {
			net.Bridges[name] = slices.Clone(addresses)
		}

		return nil
	})

	return net, err
}

func (n network) isolate(ctx context.Context, change func(*isolation.Policy)) error {
	return n.m.change(ctx, "set", "isolation policy", func(s *state) error {
		change(&s.Policy)
		return nil
	})
}

func (n network) EnsureBridge(ctx context.Context, name string) error {
	return n.m.change(ctx, "ensure bridge", name, func(s *state) error {
		if _, ok := s.Bridges[name]; !ok {
			s.Bridges[name] = []netip.Prefix{}
		}
		return nil
	})
}

func (n network) Attach(ctx context.Context, l driver.Link) error {
	return n.m.change(ctx, "attach", l.Name, func(s *state) error {
		addresses, ok := s.Bridges[l.Bridge]
		if !ok {
			return driver.ErrNotFound
		}

		if _, ok := s.Jails[l.Jail]; !ok {
			return driver.ErrNotFound
		}

		there, ok := s.Links[l.Name]
		otherJail := ok && there.Jail != l.Jail
		otherBridge := there.Bridge != "" && there.Bridge != l.Bridge

		if otherJail || otherBridge || slices.Contains(s.Foreign, l.Name) {
			return driver.ErrExists
		}

		if !slices.Contains(addresses, l.Gateway) {
			s.Bridges[l.Bridge] = append(addresses, l.Gateway)
		}

		if ok {
			l.MACs = there.MACs
		}

		s.Links[l.Name] = l
		return nil
	})
}

func (n network) Detach(ctx context.Context, link string) error {
	return n.m.change(ctx, "detach", link, func(s *state) error {
		delete(s.Links, link)
		return nil
	})
}

func (n network) Publish(ctx context.Context, l driver.Link, ports []apijail.Port) error {
	return n.m.change(ctx, "publish", l.Name, func(s *state) error {
		s.Ports[l.Name] = ports
		if len(ports) == 0 {
			delete(s.Ports, l.Name)
		}

		return nil
	})
}

func (n network) Prune(ctx context.Context) error {
	return n.m.change(ctx, "prune", "network", func(s *state) error {
		for bridge, addresses := range s.Bridges {
			unused := driver.Net{Bridges: s.Bridges, Links: s.Links}.UnusedGateways(bridge)
			s.Bridges[bridge] = slices.DeleteFunc(addresses, func(p netip.Prefix) bool {
				return slices.Contains(unused, p)
			})
		}

		maps.DeleteFunc(s.Ports, func(link string, _ []apijail.Port) bool { return s.Links[link].Name == "" })
		return nil
	})
}

// dialJail returns a connection to a fake server that passes every health probe. It never dials the given address,
// which may belong to a real machine.
func dialJail(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()

	go func() {
		defer server.Close() //nolint:errcheck // it never fails

		if _, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
			_, _ = io.WriteString(server, "HTTP/1.0 200 OK\r\n\r\n") // the client may have disconnected
		}
	}()

	return client, nil
}
