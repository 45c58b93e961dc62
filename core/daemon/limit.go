package daemon

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// A limitListener limits the number of open connections. When a new connection exceeds the limit, the listener closes
// the oldest connection that is not authenticated. Otherwise a client with many idle connections could lock out probes
// and nodes. A quarter of the limit is reserved for new connections, so that they have time to authenticate.
type limitListener struct {
	net.Listener
	maxConns int

	mu sync.Mutex
	// The elements of both lists are *limitConn, oldest first.
	anonymous     list.List
	authenticated list.List
}

func (l *limitListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	c := &limitConn{Conn: conn, listener: l, queue: &l.anonymous}
	var oldest *limitConn

	l.mu.Lock()
	c.element = l.anonymous.PushBack(c)
	if l.anonymous.Len()+l.authenticated.Len() > l.maxConns {
		oldest = l.anonymous.Front().Value.(*limitConn)
	}
	l.mu.Unlock()

	if oldest != nil {
		_ = oldest.Close() // its client notices the closed connection
	}

	return c, nil
}

// A limitConn is a connection that counts against the limit of its listener until it is closed.
type limitConn struct {
	net.Conn
	listener *limitListener
	queue    *list.List // nil once closed
	element  *list.Element
}

func (c *limitConn) Close() error {
	c.listener.mu.Lock()
	if c.queue != nil {
		c.queue.Remove(c.element)
		c.queue = nil
	}
	c.listener.mu.Unlock()

	return c.Conn.Close()
}

type connKey struct{}

func withConn(ctx context.Context, conn net.Conn) context.Context {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return context.WithValue(ctx, connKey{}, conn)
}

// MarkAuthenticated protects the connection of a request from being closed to make room for a new connection. It does
// nothing if three quarters of the allowed connections are already protected.
func MarkAuthenticated(r *http.Request) {
	c, ok := r.Context().Value(connKey{}).(*limitConn)
	if !ok {
		return
	}

	l := c.listener

	l.mu.Lock()
	defer l.mu.Unlock()

	if c.queue == &l.anonymous && l.authenticated.Len() < l.maxConns*3/4 {
		l.anonymous.Remove(c.element)
		c.element = l.authenticated.PushBack(c)
		c.queue = &l.authenticated
	}
}
