package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/core/wait"
)

const (
	connectTimeout     = time.Second
	lastConnectTimeout = 3500 * time.Millisecond
	maxAttempts        = 4
	// watchDelay is how long a connection must last before replica.watch is called for it. Shorter connections thus
	// avoid taking a lock and making the eight system calls that enable keep-alives.
	watchDelay = time.Second
	// maxIdleWorkers is the number of goroutines that each listener keeps for later connections. Reusing a goroutine
	// saves growing a new stack.
	maxIdleWorkers = 32
)

type buffer [8 << 10]byte

type buffers struct {
	pool sync.Pool // of *buffer
}

func (l *listener) accept(ctx context.Context) {
	acceptAll(ctx, l.TCPListener, l.relay)
}

// acceptAll accepts connections and calls relay for each, with at most maxConnections calls at a time. It returns once
// the listener has been closed and the last connection has ended.
func acceptAll(ctx context.Context, l *net.TCPListener, relay func(ctx context.Context, client *net.TCPConn, sequence int)) {
	slots := make(chan struct{}, maxConnections)

	workers := workerPool{jobs: make(chan func())}
	defer workers.close()

	for sequence := 0; ; sequence++ {
		conn, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}

		if err != nil {
			_ = wait.Sleep(ctx, retryInterval) // only closing the listener ends the loop
			continue
		}

		slots <- struct{}{}

		workers.run(func() {
			relay(ctx, conn, sequence)
			_ = conn.Close()
			<-slots
		})
	}
}

// A workerPool starts each job immediately. It reuses an idle goroutine if there is one, and otherwise starts a new
// goroutine.
type workerPool struct {
	jobs      chan func() // unbuffered
	permanent int
	running   sync.WaitGroup
}

func (w *workerPool) run(job func()) {
	select {
	case w.jobs <- job:
		return
	default:
	}

	if w.permanent == maxIdleWorkers {
		w.running.Go(job)
		return
	}

	w.permanent++

	w.running.Go(func() {
		job()

		for next := range w.jobs {
			next()
		}
	})
}

// close ends the idle goroutines, and waits for all jobs to finish.
func (w *workerPool) close() {
	close(w.jobs)
	w.running.Wait()
}

func (l *listener) relay(ctx context.Context, client *net.TCPConn, sequence int) {
	server, chosen := l.connect(ctx, client, sequence)
	if server == nil {
		return
	}

	established := &connection{client: client, server: server}
	watch := time.AfterFunc(watchDelay, func() { chosen.watch(ctx, established) })

	l.buffers.join(client, server)

	if !watch.Stop() {
		chosen.forget(established)
	}
}

// join copies data in both directions until both have ended, and then closes the connection to the server. If one side
// finishes sending, join half-closes the other connection. If copying fails, join resets the connection that it was
// writing to.
func (b *buffers) join(client, server *net.TCPConn) {
	var halfClosed atomic.Bool
	pipe := func(to, from *net.TCPConn) {
		if b.copy(to, from) != nil {
			reset(to)
		} else if !halfClosed.Swap(true) { // the second direction to end needs no half-close, because Close follows
			_ = to.CloseWrite()
		}
	}

	var download sync.WaitGroup
	download.Go(func() { pipe(client, server) })
	pipe(server, client)
	download.Wait()
	_ = server.Close()
}

func reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0)
	_ = conn.Close()
}

// connect opens a connection to a replica on behalf of a client, trying up to maxAttempts replicas. It returns nil if
// the client's port is not served or all attempts fail.
func (l *listener) connect(ctx context.Context, client *net.TCPConn, sequence int) (*net.TCPConn, *replica) {
	destination := l.targetOf(client)
	if destination == nil {
		return nil, nil
	}

	source := client.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()

	through := dialer{sockets: l.sockets}
	if destination.gateway.Contains(source) {
		through.source = destination.gateway.Addr()
	}

	var failed []*replica

	for len(failed) < maxAttempts {
		next := destination.choose(sequence, failed)
		if next == nil {
			break
		}

		// If this is the last replica to try, wait long enough for TCP to retransmit a lost packet.
		timeout := connectTimeout
		if len(failed)+1 == len(destination.replicas)+len(destination.standby) {
			timeout = lastConnectTimeout
		}

		conn, err := through.dial(ctx, next.address, timeout)
		if err == nil {
			return conn, next
		}

		next.avoid(ctx)
		failed = append(failed, next)
	}

	return nil, nil
}

// choose picks the replica to try next for a client's connection, skipping those in failed. It
// returns nil if none is left. It prefers healthy replicas, especially on other nodes than the
// failed ones. sequence rotates the choice among equally good replicas.
func (t *target) choose(sequence int, failed []*replica) *replica {
	untried := func(r *replica) bool { return !slices.Contains(failed, r) }
	accepting := func(r *replica) bool { return !r.avoided.Load() && untried(r) }

	elsewhere := func(r *replica) bool {
		return !r.avoided.Load() && !slices.ContainsFunc(failed, r.sharesNode)
	}

	for _, promising := range []func(*replica) bool{elsewhere, accepting, untried} {
		for _, replicas := range [][]*replica{t.replicas, t.standby} {
			for offset := range replicas {
				if candidate := replicas[(sequence+offset)%len(replicas)]; promising(candidate) {
					return candidate
				}
			}
		}
	}

	return nil
}

// copy copies data from one connection to another until EOF. It uses a pooled buffer at first, and switches to io.Copy
// once a read fills that buffer. On Linux, io.Copy holds a pipe for splice(2), which only pays off for bulk transfers.
func (b *buffers) copy(to, from *net.TCPConn) error {
	buf, ok := b.pool.Get().(*buffer)
	if !ok {
		buf = new(buffer)
	}
	defer b.pool.Put(buf)

	for {
		n, err := from.Read(buf[:])
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		if _, err := to.Write(buf[:n]); err != nil {
			return err
		}

		if n == len(buf) {
			_, err := io.Copy(to, from)
			return err
		}
	}
}
