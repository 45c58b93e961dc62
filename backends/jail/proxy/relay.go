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
	"github.com/tlspu/keel/core/wait"
)

const (
	connectTimeout = time.Second
	// keepAliveDelay spares short connections the eight system calls that enable keep-alives.
	keepAliveDelay = 15 * time.Second
	// maxIdleWorkers per listener keep their grown stacks for later connections.
	maxIdleWorkers = 32
)

type buffer [8 << 10]byte

// accept relays connections, at most maxConnections at a time, until the listener is closed.
// It returns when the last one is done.
func (l *listener) accept(ctx context.Context) {
	slots := make(chan struct{}, maxConnections)

	workers := workerPool{jobs: make(chan func())}
	defer workers.close()

	for turn := 0; ; turn++ {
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
			l.relay(conn, turn)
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

// relay copies in both directions. It passes on a half-close as such, and a failure as a reset.
func (l *listener) relay(client *net.TCPConn, turn int) {
	replica := l.connect(client, turn)
	if replica == nil {
		return
	}

	keepAlive := time.AfterFunc(keepAliveDelay, func() {
		config := net.KeepAliveConfig{Enable: true}
		_ = client.SetKeepAliveConfig(config)
		_ = replica.SetKeepAliveConfig(config)
	})
	defer keepAlive.Stop()

	var halfClosed atomic.Bool
	pipe := func(to, from *net.TCPConn) {
		if l.copy(to, from) != nil {
			_ = to.SetLinger(0)
			_ = to.Close()
		} else if !halfClosed.Swap(true) { // otherwise Close follows
			_ = to.CloseWrite()
		}
	}

	var download sync.WaitGroup
	download.Go(func() { pipe(client, replica) })
	pipe(replica, client)
	download.Wait()
	_ = replica.Close()
}

// connect returns a connection to the replica whose turn it is, or to one other, or nil.
func (l *listener) connect(client *net.TCPConn, turn int) *net.TCPConn {
	destination := l.target.Load()
	source := client.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()

	dialer := net.Dialer{Timeout: connectTimeout, KeepAlive: -1, FallbackDelay: -1}
	if destination.gateway.Contains(source) {
		dialer.LocalAddr = &net.TCPAddr{IP: destination.gateway.Addr().AsSlice()}
	}

	for attempt := range min(2, len(destination.replicas)) {
		conn, err := l.dial(&dialer, destination.replica(turn, attempt > 0))
		if err == nil {
			return conn.(*net.TCPConn)
		}
	}

	return nil
}

func (l *listener) dial(dialer *net.Dialer, replica netip.AddrPort) (net.Conn, error) {
	if l.sockets != nil {
		return l.sockets.Dial(replica)
	}

	return dialer.Dial("tcp4", replica.String())
}

// replica returns the one whose turn it is. A retry skips the others on its node, which may be down.
func (t *target) replica(turn int, retry bool) netip.AddrPort {
	at := func(offset int) netip.AddrPort { return t.replicas[(turn+offset)%len(t.replicas)] }
	if !retry {
		return at(0)
	}

	node := netip.PrefixFrom(at(0).Addr(), clusterapi.SubnetBits)
	for offset := range t.replicas {
		if !node.Contains(at(offset).Addr()) {
			return at(offset)
		}
	}

	return at(1)
}

// copy uses a buffer until a read fills it. Only bulk transfers are worth the pipe that io.Copy
// holds for splice(2) on Linux.
func (l *listener) copy(to, from *net.TCPConn) error {
	buf, ok := l.buffers.Get().(*buffer)
	if !ok {
		buf = new(buffer)
	}
	defer l.buffers.Put(buf)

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
