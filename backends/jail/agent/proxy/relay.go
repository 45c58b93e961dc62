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
	// watchDelay spares short connections a lock, and the eight system calls that enable keep-alives.
	watchDelay = time.Second
	// maxIdleWorkers per listener keep their grown stacks for later connections.
	maxIdleWorkers = 32
)

type buffer [8 << 10]byte

type buffers struct {
	pool sync.Pool // of *buffer
}

func (l *listener) accept(ctx context.Context) {
	acceptAll(ctx, l.TCPListener, l.relay)
}

// acceptAll relays connections, at most maxConnections at a time, until the listener is closed.
// It returns when the last one is done.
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

// A workerPool runs each job at once, if possible on an idle goroutine.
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

// close waits for all jobs.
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

// join copies in both directions, and then closes server. It passes on a half-close as such, and a failure as a reset.
func (b *buffers) join(client, server *net.TCPConn) {
	var halfClosed atomic.Bool
	pipe := func(to, from *net.TCPConn) {
		if b.copy(to, from) != nil {
			reset(to)
		} else if !halfClosed.Swap(true) { // otherwise Close follows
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

// connect returns a connection to one of the replicas, or nil.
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

		// With nothing else to try, it is worth waiting for a lost packet to be sent again.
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

// choose returns the next replica in round-robin order among the most promising ones, or nil.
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

// copy uses a buffer until a read fills it. Only bulk transfers are worth the pipe that io.Copy
// holds for splice(2) on Linux.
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
