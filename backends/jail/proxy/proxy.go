// Package proxy serves the virtual IPs and DNS names of services on a node.
package proxy

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

// A Proxy relays TCP connections from virtual IPs to replicas. The zero value is ready for
// concurrent use.
type Proxy struct {
	// Sockets replaces the host's network if it is set.
	Sockets driver.Sockets

	mu         sync.RWMutex
	config     Config
	listeners  map[netip.AddrPort]*listener
	stopDNS    func()
	relays     sync.WaitGroup
	forwarding atomic.Int32 // DNS queries
}

// Config is everything that a Proxy serves.
type Config struct {
	Services map[string]clusterapi.Endpoints `json:"services"`
	DNS      netip.AddrPort                  `json:"dns"` // optional
	// Gateway is optional. Clients in its subnet are relayed from its address.
	Gateway netip.Prefix `json:"gateway"`
	// Port is optional. All virtual IPs are served on it, in place of the ports of their services.
	Port uint16 `json:"port,omitempty"`
}

// Problems holds the reasons why services are not served, by name.
type Problems map[string]string

type listener struct {
	buffers sync.Pool // of *buffer
	*net.TCPListener
	sockets driver.Sockets
	target  atomic.Pointer[target]
}

// A target is where a listener sends connections. It does not change.
type target struct {
	endpoints clusterapi.Endpoints
	gateway   netip.Prefix

	replicas []*replica
	standby  []*replica
}

// retarget keeps what is known about the replicas that stay.
func (l *listener) retarget(endpoints clusterapi.Endpoints, gateway netip.Prefix) {
	removed := map[netip.AddrPort]*replica{}

	if previous := l.target.Load(); previous != nil {
		if previous.endpoints.Equal(endpoints) && previous.gateway == gateway {
			return
		}

		for _, known := range slices.Concat(previous.replicas, previous.standby) {
			removed[known.address] = known
		}
	}

	replicasAt := func(addresses []netip.AddrPort) (replicas []*replica) {
		for _, address := range addresses {
			known := removed[address]
			if known == nil {
				known = &replica{address: address, dialer: dialer{sockets: l.sockets, source: gateway.Addr()}}
			}

			delete(removed, address)
			replicas = append(replicas, known)
		}

		return replicas
	}

	l.target.Store(&target{
		endpoints: endpoints,
		gateway:   gateway,
		replicas:  replicasAt(endpoints.Replicas),
		standby:   replicasAt(endpoints.Standby),
	})

	for _, gone := range removed {
		gone.removed.Store(true)
	}
}

const (
	retryInterval = 50 * time.Millisecond
	// maxConnections per service keeps a jail from using up all file descriptors.
	maxConnections = 8192
)

// Update replaces the configuration. Established connections continue. It never returns an error.
func (p *Proxy) Update(ctx context.Context, config Config) (Problems, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	dnsErr := p.updateDNS(ctx, config.DNS)
	next := map[netip.AddrPort]*listener{}
	problems := Problems{}

	for name, s := range config.Services {
		if dnsErr != nil {
			problems[name] = dnsErr.Error()
		}

		address := netip.AddrPortFrom(s.VIP.Addr(), cmp.Or(config.Port, s.VIP.Port()))

		l, running := p.listeners[address]
		if !running {
			socket, err := p.listen(ctx, address)
			if err != nil {
				problems[name] = err.Error()
				continue
			}

			l = &listener{TCPListener: socket, sockets: p.Sockets}
		}

		l.retarget(s, config.Gateway)
		next[address] = l

		if !running {
			p.relays.Go(func() { l.accept(context.WithoutCancel(ctx)) })
		}
	}

	for vip, l := range p.listeners {
		if next[vip] == nil {
			_ = l.Close()
			l.retire()
		}
	}

	p.config = config
	p.listeners = next
	return problems, nil
}

// retire stops probing the replicas that have no connection.
func (l *listener) retire() {
	last := l.target.Load()
	for _, gone := range slices.Concat(last.replicas, last.standby) {
		gone.removed.Store(true)
	}
}

// Release closes all listeners, and returns what they served. Established connections continue.
func (p *Proxy) Release(ctx context.Context) Config {
	p.mu.RLock()
	config := p.config
	p.mu.RUnlock()
	_, _ = p.Update(ctx, Config{})

	return config
}

func (p *Proxy) listen(ctx context.Context, address netip.AddrPort) (*net.TCPListener, error) {
	if p.Sockets != nil {
		return p.Sockets.Listen(address)
	}

	config := net.ListenConfig{KeepAlive: -1} // see watchDelay
	config.SetMultipathTCP(false)
	l, err := config.Listen(ctx, "tcp4", address.String())
	socket, _ := l.(*net.TCPListener)

	return socket, err
}
