package proxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

const (
	probeInterval = time.Second

	// lostAfter is the number of probes in a row without any answer, after which connections are closed.
	lostAfter = 4

	// closedPort is one on which hardly anything listens. Being refused there shows that a jail is
	// reachable, without troubling its program.
	closedPort = 1
)

// A dialer connects to replicas.
type dialer struct {
	sockets driver.Sockets // nil for the host's network
	source  netip.Addr     // optional
}

func (d dialer) dial(ctx context.Context, address netip.AddrPort, timeout time.Duration) (*net.TCPConn, error) {
	if d.sockets != nil {
		return d.sockets.Dial(address)
	}

	var source netip.AddrPort
	if d.source.IsValid() {
		source = netip.AddrPortFrom(d.source, 0)
	}

	return (&net.Dialer{Timeout: timeout, KeepAlive: -1, Control: sharePorts}).DialTCP(ctx, "tcp4", source, address)
}

// An answer is the result of a probe.
type answer int

const (
	accepted answer = iota
	refused
	unanswered
	inconclusive // the fault is on this host, which may be out of sockets
)

func (d dialer) probe(ctx context.Context, address netip.AddrPort) answer {
	conn, err := d.dial(ctx, address, connectTimeout)
	if err == nil {
		_ = conn.Close()
		return accepted
	}

	failure, _ := errors.AsType[net.Error](err)
	timedOut := failure != nil && failure.Timeout()
	noRoute := errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)

	switch {
	case IsRefused(err):
		return refused
	case timedOut, noRoute, errors.Is(err, syscall.EHOSTDOWN), errors.Is(err, syscall.EPERM):
		return unanswered
	default:
		return inconclusive
	}
}

// reaches reports whether a jail may be reachable, without troubling its program.
func (d dialer) reaches(ctx context.Context, jail netip.Addr) bool {
	return d.probe(ctx, netip.AddrPortFrom(jail, closedPort)) != unanswered
}

// examine probes a replica's own port and another at once. It is unreachable only if neither
// answers, because a busy program may ignore its own.
func (d dialer) examine(ctx context.Context, address netip.AddrPort) (accepts, reachable bool) {
	if address.Port() == 0 { // it has no TCP port
		reachable = d.reaches(ctx, address.Addr())

		return reachable, reachable
	}

	reached := make(chan bool, 1)
	go func() { reached <- d.reaches(ctx, address.Addr()) }()

	own := d.probe(ctx, address)

	return own == accepted, own != unanswered || <-reached
}

// A replica is what the relay has found out about one address. It is probed only while it is avoided,
// or has connections that last.
type replica struct {
	address netip.AddrPort
	dialer  dialer

	avoided atomic.Bool // it has not accepted the last connection
	removed atomic.Bool // from its service

	mu          sync.Mutex
	probing     bool
	connections map[*connection]bool
}

// A connection is one that is being relayed.
type connection struct {
	client *net.TCPConn
	server *net.TCPConn
	ended  bool // guarded by the mutex of its replica
}

func (r *replica) sharesNode(other *replica) bool {
	return netip.PrefixFrom(r.address.Addr(), clusterapi.SubnetBits).Contains(other.address.Addr())
}

// avoid prefers other replicas until this one accepts a connection again.
func (r *replica) avoid(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.avoided.Store(true)
	r.startProbing(ctx)
}

// watch resets a connection if the replica becomes unreachable. TCP would take many minutes.
func (r *replica) watch(ctx context.Context, c *connection) {
	// These notice a client that is gone, and a replica that has come back without its connections.
	_ = c.client.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true})
	_ = c.server.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second})

	r.mu.Lock()
	defer r.mu.Unlock()

	if c.ended {
		return
	}

	if r.connections == nil {
		r.connections = map[*connection]bool{}
	}

	r.connections[c] = true
	r.startProbing(ctx)
}

// forget undoes watch, which may not have begun yet.
func (r *replica) forget(c *connection) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c.ended = true
	delete(r.connections, c)
}

// startProbing needs mu.
func (r *replica) startProbing(ctx context.Context) {
	if !r.probing {
		r.probing = true
		go r.probe(ctx)
	}
}

// keepProbing reports whether there is a reason to. If not, the caller must stop.
func (r *replica) keepProbing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.probing = len(r.connections) > 0 || (r.avoided.Load() && !r.removed.Load())

	return r.probing
}

func (r *replica) probe(ctx context.Context) {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()

	for missed := 0; r.keepProbing(); {
		switch {
		case r.answers(ctx):
			missed = 0
		case missed+1 < lostAfter:
			missed++
		default:
			r.resetConnections()
		}

		if !awaitTick(ctx, ticker) {
			return
		}
	}
}

// answers reports whether the jail is reachable. It connects to the program only if that is still unclear.
func (r *replica) answers(ctx context.Context) bool {
	if !r.avoided.Load() && r.dialer.reaches(ctx, r.address.Addr()) {
		return true
	}

	accepts, reachable := r.dialer.examine(ctx, r.address)
	r.avoided.Store(!accepts)

	return reachable
}

func (r *replica) resetConnections() {
	r.mu.Lock()
	defer r.mu.Unlock()

	for c := range r.connections {
		reset(c.client)
		reset(c.server)
	}

	clear(r.connections)
}

// IsRefused reports whether a connection has reached a jail in which nothing listens on its port.
func IsRefused(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }
