// Package proxy serves the virtual IPs and DNS names of services on a node.
package proxy

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
)

// A Proxy relays TCP connections from virtual IPs to replicas. The zero value is ready for
// concurrent use.
type Proxy struct {
	mu        sync.RWMutex
	services  map[string]clusterapi.Endpoints
	listeners map[netip.AddrPort]*listener
}

type listener struct {
	*net.TCPListener
	replicas atomic.Pointer[[]netip.AddrPort]
}

const (
	connectTimeout = time.Second
	retryInterval  = 50 * time.Millisecond
	// maxConnections per service keeps a jail from using up the agent's file descriptors.
	maxConnections = 8192
)

// Update replaces the services, and returns the errors of those that it cannot serve.
// Established connections continue. Update(nil) closes all listeners.
func (p *Proxy) Update(services map[string]clusterapi.Endpoints) map[string]error {
	p.mu.Lock()
	defer p.mu.Unlock()
	next, errs := map[netip.AddrPort]*listener{}, map[string]error{}
	for name, s := range services {
		l, running := p.listeners[s.VIP]
		if !running {
			socket, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(s.VIP))
			if err != nil {
				errs[name] = err
				continue
			}
			l = &listener{TCPListener: socket}
		}
		l.replicas.Store(&s.Replicas)
		if next[s.VIP] = l; !running {
			go accept(l.TCPListener, maxConnections, l.relay)
		}
	}
	for vip, l := range p.listeners {
		if next[vip] == nil {
			_ = l.Close()
		}
	}
	p.services, p.listeners = services, next
	return errs
}

// accept handles numbered connections, at most limit at a time, until the listener is closed.
func accept(l *net.TCPListener, limit int, handle func(*net.TCPConn, int)) {
	slots := make(chan struct{}, limit)
	for turn := 0; ; turn++ {
		conn, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			<-time.After(retryInterval)
			continue
		}
		slots <- struct{}{}
		go func() {
			handle(conn, turn)
			_ = conn.Close()
			<-slots
		}()
	}
}

// relay connects a client to the replica whose turn it is, or else to the following one.
func (l *listener) relay(client *net.TCPConn, turn int) {
	replicas := *l.replicas.Load()
	for attempt := range min(2, len(replicas)) {
		conn, err := net.DialTimeout("tcp4", replicas[(turn+attempt)%len(replicas)].String(), connectTimeout)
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

// pipe passes on a half-close as such, and a failure as a reset.
func pipe(to, from *net.TCPConn) {
	if _, err := io.Copy(to, from); err != nil {
		_ = to.SetLinger(0)
		_ = to.Close()
		return
	}
	_ = to.CloseWrite()
}
