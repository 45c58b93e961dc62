// Package proxy serves the virtual IPs and DNS names of services on a node.
package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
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

	mu        sync.RWMutex
	config    Config
	listeners map[netip.AddrPort]*listener
	stopDNS   func()
	relays    sync.WaitGroup
}

// Config is everything that a Proxy serves.
type Config struct {
	Services map[string]clusterapi.Endpoints
	DNS      netip.AddrPort // optional
	// Gateway is optional. Clients in its subnet are relayed from its address.
	Gateway netip.Prefix
}

// Problems holds the reasons why services are not served, by name.
type Problems map[string]string

type listener struct {
	*net.TCPListener
	sockets driver.Sockets
	target  atomic.Pointer[target]
}

type target struct {
	replicas []netip.AddrPort
	gateway  netip.Prefix
}

const (
	connectTimeout = time.Second
	retryInterval  = 50 * time.Millisecond
	// maxConnections per service keeps a jail from using up all file descriptors.
	maxConnections = 8192
)

// Update replaces the configuration. Established connections continue. It never returns an error.
func (p *Proxy) Update(ctx context.Context, config Config) (Problems, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	dnsErr := p.updateDNS(ctx, config.DNS)
	next, problems := map[netip.AddrPort]*listener{}, Problems{}
	for name, s := range config.Services {
		if dnsErr != nil {
			problems[name] = dnsErr.Error()
		}
		l, running := p.listeners[s.VIP]
		if !running {
			socket, err := p.listen(s.VIP)
			if err != nil {
				problems[name] = err.Error()
				continue
			}
			l = &listener{TCPListener: socket, sockets: p.Sockets}
		}
		l.target.Store(&target{s.Replicas, config.Gateway})
		if next[s.VIP] = l; !running {
			p.relays.Go(func() { accept(l.TCPListener, maxConnections, l.relay) })
		}
	}
	for vip, l := range p.listeners {
		if next[vip] == nil {
			_ = l.Close()
		}
	}
	p.config, p.listeners = config, next
	return problems, nil
}

// Release closes all listeners, and returns what they served. Established connections continue.
func (p *Proxy) Release(ctx context.Context) Config {
	p.mu.RLock()
	config := p.config
	p.mu.RUnlock()
	_, _ = p.Update(ctx, Config{})
	return config
}

func (p *Proxy) listen(address netip.AddrPort) (*net.TCPListener, error) {
	if p.Sockets != nil {
		return p.Sockets.Listen(address)
	}
	return net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(address))
}

// accept handles numbered connections, at most limit at a time, until the listener is closed.
// It returns when the last one is done.
func accept(l *net.TCPListener, limit int, handle func(*net.TCPConn, int)) {
	slots := make(chan struct{}, limit)
	var handlers sync.WaitGroup
	defer handlers.Wait()
	for turn := 0; ; turn++ {
		conn, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			<-time.After(retryInterval)
			continue
		}
		slots <- struct{}{}
		handlers.Go(func() {
			handle(conn, turn)
			_ = conn.Close()
			<-slots
		})
	}
}

// relay connects a client to the replica whose turn it is, or else to the following one.
func (l *listener) relay(client *net.TCPConn, turn int) {
	t := l.target.Load()
	replicas, source := t.replicas, netip.AddrPort{}
	if t.gateway.Contains(client.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()) {
		source = netip.AddrPortFrom(t.gateway.Addr(), 0)
	}
	for attempt := range min(2, len(replicas)) {
		conn, err := l.dial(source, replicas[(turn+attempt)%len(replicas)])
		if err != nil {
			continue
		}
		var upload sync.WaitGroup
		upload.Go(func() { pipe(conn.(*net.TCPConn), client) })
		pipe(client, conn.(*net.TCPConn))
		upload.Wait()
		_ = conn.Close()
		return
	}
}

func (l *listener) dial(source, replica netip.AddrPort) (net.Conn, error) {
	if l.sockets != nil {
		return l.sockets.Dial(replica)
	}
	dialer := net.Dialer{Timeout: connectTimeout}
	if source.IsValid() {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(source)
	}
	return dialer.Dial("tcp4", replica.String())
}

// pipe passes on a half-close as such, and a failure as a reset.
func pipe(to, from *net.TCPConn) {
	if _, err := io.Copy(to, from); err != nil {
		_ = to.SetLinger(0)
		_ = to.Close()
		return
	}
	_ = to.CloseWrite()
}
