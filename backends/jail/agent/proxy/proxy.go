// Package proxy serves the virtual IPs and DNS names of services on a node. On Linux, it also serves each jail's
// resolver, and its published ports on loopback and IPv6.
package proxy

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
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
	aliases    map[string][]string // the services that have each
	listeners  map[netip.AddrPort]*listener
	stopDNS    func()
	dnsSockets []syscall.Conn
	local      localServers
	inherited  inheritedSockets // for the next Update
	relays     sync.WaitGroup
	forwarder  forwarder
}

// Config is everything that a Proxy serves.
type Config struct {
	Services map[string]clusterapi.Endpoints `json:"services"`
	DNS      netip.AddrPort                  `json:"dns"` // optional
	// Gateway is optional. Clients in its subnet are relayed from its address.
	Gateway netip.Prefix `json:"gateway"`
	// Port is optional. All virtual IPs are served on it, in place of the ports of their services.
	Port uint16 `json:"port,omitempty"`
	// Internal are the clients that may only resolve the names of services.
	Internal []netip.Addr `json:"internal,omitempty"`

	Local driver.Local `json:"local,omitzero"`
}

// Problems holds the reasons why services are not served, by name.
type Problems map[string]string

// A listener serves one port of a service or, with [Config.Port], all its TCP ports.
type listener struct {
	buffers buffers
	*net.TCPListener
	sockets    driver.Sockets
	redirected bool                      // the kernel has changed the port of its connections
	targets    atomic.Pointer[[]*target] // the first is that of the service's main port
}

// A target is where a listener sends the connections to one port. It does not change.
type target struct {
	endpoints clusterapi.Endpoints
	gateway   netip.Prefix

	replicas []*replica
	standby  []*replica
}

// targetOf returns the target for a connection, or nil if its port is not served.
func (l *listener) targetOf(client *net.TCPConn) *target {
	targets := *l.targets.Load()
	if !l.redirected {
		return targets[0]
	}

	port := originalPort(client)
	for _, candidate := range targets {
		if candidate.endpoints.VIP.Port() == port {
			return candidate
		}
	}

	main := targets[0]
	fromIngress := port == driver.DirectAddress(main.endpoints.VIP).Port()
	untranslated := port == 0 || int(port) == l.Addr().(*net.TCPAddr).Port

	if fromIngress || (untranslated && len(targets) == 1) {
		return main
	}

	return nil
}

// retarget takes the endpoints of each port. It keeps what is known about the replicas that stay.
func (l *listener) retarget(ports []clusterapi.Endpoints, gateway netip.Prefix) {
	var previous []*target
	if stored := l.targets.Load(); stored != nil {
		previous = *stored
	}

	unchanged := slices.EqualFunc(previous, ports, func(old *target, endpoints clusterapi.Endpoints) bool {
		return old.endpoints.Equal(endpoints) && old.gateway == gateway
	})

	if unchanged {
		return
	}

	removed := replicasOf(previous)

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

	var targets []*target
	for _, endpoints := range ports {
		targets = append(targets, &target{
			endpoints: endpoints,
			gateway:   gateway,
			replicas:  replicasAt(endpoints.Replicas),
			standby:   replicasAt(endpoints.Standby),
		})
	}

	l.targets.Store(&targets)

	for _, gone := range removed {
		gone.removed.Store(true)
	}
}

func replicasOf(targets []*target) map[netip.AddrPort]*replica {
	byAddress := map[netip.AddrPort]*replica{}

	for _, one := range targets {
		for _, known := range slices.Concat(one.replicas, one.standby) {
			byAddress[known.address] = known
		}
	}

	return byAddress
}

// listenAddresses returns the endpoints of each TCP port of a service, by the address that serves it.
func (c Config) listenAddresses(service clusterapi.Endpoints) map[netip.AddrPort][]clusterapi.Endpoints {
	addresses := map[netip.AddrPort][]clusterapi.Endpoints{}

	for _, port := range service.Ports() {
		if port.UDP {
			continue
		}

		endpoints := clusterapi.Endpoints{VIP: service.VIP, Replicas: service.Replicas, Standby: service.Standby}
		if port.Number != service.VIP.Port() {
			endpoints.VIP = netip.AddrPortFrom(service.VIP.Addr(), port.Number)
			endpoints.Replicas = clusterapi.OnPort(service.Replicas, port.Number)
			endpoints.Standby = clusterapi.OnPort(service.Standby, port.Number)
		}

		address := netip.AddrPortFrom(service.VIP.Addr(), cmp.Or(c.Port, port.Number))
		addresses[address] = append(addresses[address], endpoints)
	}

	return addresses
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

	defer p.inherited.close()

	dnsErr := p.updateDNS(ctx, config.DNS)
	next := map[netip.AddrPort]*listener{}
	problems := p.local.update(context.WithoutCancel(ctx), config.Local, &p.relays)

	for name, s := range config.Services {
		if dnsErr != nil {
			problems[name] = dnsErr.Error()
		}

		for address, ports := range config.listenAddresses(s) {
			l, running := p.listeners[address]
			if !running {
				socket, err := p.listen(ctx, address)
				if err != nil {
					problems[name] = err.Error()
					continue
				}

				l = &listener{TCPListener: socket, sockets: p.Sockets, redirected: config.Port != 0}
			}

			l.retarget(ports, config.Gateway)
			next[address] = l

			if !running {
				p.relays.Go(func() { l.accept(context.WithoutCancel(ctx)) })
			}
		}
	}

	for vip, l := range p.listeners {
		if next[vip] == nil {
			_ = l.Close()
			l.retire()
		}
	}

	p.config = config
	p.aliases = indexAliases(config.Services)
	p.listeners = next

	return problems, nil
}

// retire stops probing the replicas that have no connection.
func (l *listener) retire() {
	for _, gone := range replicasOf(*l.targets.Load()) {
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

	if socket, exists := take(p.inherited.tcp, address); exists {
		return socket, nil
	}

	config := net.ListenConfig{KeepAlive: -1} // see watchDelay
	config.SetMultipathTCP(false)
	l, err := config.Listen(ctx, "tcp4", address.String())
	socket, _ := l.(*net.TCPListener)

	return socket, err
}
