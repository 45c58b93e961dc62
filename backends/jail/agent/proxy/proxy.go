// Package proxy serves the virtual IPs and DNS names of services on a node. On Linux, it also runs each jail's DNS
// resolver, and relays published ports on loopback and IPv6 addresses.
//
// A [Proxy] does the serving. The jail agent runs it in a separate process, which the agent controls through [Process].
// For services whose connections the kernel forwards without the proxy, a [KernelPath] in the agent checks the health
// of the replicas.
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
	// Sockets, if set, is a simulated network to use instead of the host's network.
	Sockets driver.Sockets

	mu         sync.RWMutex
	config     Config
	aliases    map[string][]string // for each alias, the names of the services that declare it
	listeners  map[netip.AddrPort]*listener
	stopDNS    func()
	dnsSockets []syscall.Conn
	local      localServers
	inherited  inheritedSockets // sockets from the previous process, for the next Update
	relays     sync.WaitGroup
	forwarder  forwarder
}

// Config is everything that a Proxy serves.
type Config struct {
	Services map[string]clusterapi.Endpoints `json:"services"`
	DNS      netip.AddrPort                  `json:"dns"` // optional
	// Gateway is optional. If a client is in the gateway's subnet, the proxy connects to the replica from the gateway's
	// address.
	Gateway netip.Prefix `json:"gateway"`
	// Port, if set, is the only port on which the proxy listens for each virtual IP. The kernel must then redirect the
	// ports of the services to this port.
	Port uint16 `json:"port,omitempty"`
	// Internal lists the clients that may only resolve the names of services. Their other queries are refused.
	Internal []netip.Addr `json:"internal,omitempty"`

	Local driver.Local `json:"local,omitzero"`
}

// Problems holds an error message for each thing that the proxy cannot serve. The key is the name of a service, the
// namespace of a resolver, the key of a port relay, or the directory of the firewall rules.
type Problems map[string]string

// A listener accepts the connections to one port of a service. If [Config.Port] is set, one listener serves all TCP
// ports of the service.
type listener struct {
	buffers buffers
	*net.TCPListener
	sockets    driver.Sockets
	redirected bool                      // the kernel redirects connections to this listener from other ports
	targets    atomic.Pointer[[]*target] // one for each port; the service's main port comes first
}

// A target holds the replicas that receive the connections to one port of a service. A target is never modified, so it
// can be read without a lock.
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

// retarget sets the replicas to which the listener forwards new connections, for each port. A
// replica that was already in use keeps its health status and its tracked connections.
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

// listenAddresses returns the addresses on which the proxy must listen for a service. Each address maps to the
// endpoints of the TCP ports that are served there.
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
	// maxConnections limits the concurrent connections of each listener, so that a jail cannot use up all file
	// descriptors.
	maxConnections = 8192
)

// Update replaces the configuration without interrupting established connections. It reports whatever it cannot serve
// in Problems. The error is always nil.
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

// retire ends the health checks of the replicas behind a closed listener. Each replica is still
// checked until its open connections have ended.
func (l *listener) retire() {
	for _, gone := range replicasOf(*l.targets.Load()) {
		gone.removed.Store(true)
	}
}

// Release closes all listeners, and returns the configuration that the proxy was serving. Established connections
// continue.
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
