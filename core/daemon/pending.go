package daemon

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/tlspu/keel/core/wait"
)

// A pendingListener stands in for a listener whose address cannot be opened yet, for example because another process
// uses it. Accept retries until the address opens, or the listener is closed.
type pendingListener struct {
	address net.Addr
	cancel  func()
	opened  func() (net.Listener, error)
}

func newPendingListener(ctx context.Context, address net.Addr) pendingListener {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))

	open := func() (l net.Listener, err error) {
		poll := wait.Poll{Interval: 10 * time.Millisecond, MaxInterval: time.Second}

		err = poll.Until(ctx, func() (bool, error) {
			l, _ = new(net.ListenConfig).Listen(ctx, "tcp", address.String()) // Listen has logged the first error

			return l != nil, nil
		})

		return l, err
	}

	return pendingListener{address: address, cancel: cancel, opened: sync.OnceValues(open)}
}

func (p pendingListener) Addr() net.Addr { return p.address }

func (p pendingListener) Accept() (net.Conn, error) {
	l, err := p.opened()
	if err != nil {
		return nil, net.ErrClosed
	}

	return l.Accept()
}

func (p pendingListener) Close() error {
	p.cancel()

	if l, _ := p.opened(); l != nil {
		return l.Close()
	}

	return nil
}
