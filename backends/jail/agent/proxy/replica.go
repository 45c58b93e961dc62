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

	// lostAfter is the number of consecutive unanswered probes after which the connections to a replica are closed.
	lostAfter = 4

	// closedPort is a port on which hardly any program listens. A refused connection to this port shows that a jail is
	// reachable, without connecting to its application.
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
	inconclusive // the probe failed on this host, for example for lack of sockets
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

// reaches probes a closed port of a jail, to test the network without connecting to the application. An inconclusive
// probe counts as reachable.
func (d dialer) reaches(ctx context.Context, jail netip.Addr) bool {
	return d.probe(ctx, netip.AddrPortFrom(jail, closedPort)) != unanswered
}

// examine probes a replica's service port and a closed port concurrently. The first result says whether the service
// port accepted the connection. The second result is false only if neither port answered, because a busy program may
// leave connections to its own port unanswered.
func (d dialer) examine(ctx context.Context, address netip.AddrPort) (accepts, reachable bool) {
	if address.Port() == 0 { // the service has no TCP port
		reachable = d.reaches(ctx, address.Addr())

		return reachable, reachable
	}

	reached := make(chan bool, 1)
	go func() { reached <- d.reaches(ctx, address.Addr()) }()

	own := d.probe(ctx, address)

	return own == accepted, own != unanswered || <-reached
}

// A replica holds the health and the long-lived connections of one replica address. The proxy probes a replica only if
// it did not accept the last connection, or has connections older than watchDelay.
type replica struct {
	address netip.AddrPort
	dialer  dialer

	avoided atomic.Bool // the replica did not accept the last connection
	removed atomic.Bool // its service no longer lists the replica

	mu          sync.Mutex
	probing     bool
	connections map[*connection]bool
}

// A connection is the pair of sockets between which the proxy relays one client's data.
type connection struct {
	client *net.TCPConn
	server *net.TCPConn
	ended  bool // guarded by the mutex of its replica
}

func (r *replica) sharesNode(other *replica) bool {
	return netip.PrefixFrom(r.address.Addr(), clusterapi.SubnetBits).Contains(other.address.Addr())
}

// avoid makes the proxy prefer other replicas, until this replica accepts a probe's connection again.
func (r *replica) avoid(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.avoided.Store(true)
	r.startProbing(ctx)
}

// watch registers a connection to be reset if the replica becomes unreachable. TCP alone would take many minutes to
// notice that.
func (r *replica) watch(ctx context.Context, c *connection) {
	// Keep-alives detect a client that has disappeared, and a replica that is reachable again but has lost its
	// connections.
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

// forget stops tracking the connection c to this replica, because c has ended. It is safe to call
// before [replica.watch] has registered c.
func (r *replica) forget(c *connection) {
	r.mu.Lock()
	defer r.mu.Unlock()

	c.ended = true
	delete(r.connections, c)
}

// startProbing starts the probe loop unless it is already running. The caller must hold r.mu.
func (r *replica) startProbing(ctx context.Context) {
	if !r.probing {
		r.probing = true
		go r.probe(ctx)
	}
}

// keepProbing reports whether the replica still needs probes. If not, it records that the probe loop has stopped, so
// the caller must return.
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

// answers probes the replica, and reports whether its jail is reachable over the network. If there
// is any sign of trouble, it also tests the application's port, and records whether the proxy
// should avoid this replica.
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

// IsRefused reports whether a dial error means that the jail was reached, but nothing listens on the port.
func IsRefused(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }
