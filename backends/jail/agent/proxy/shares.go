package proxy

import (
	"net"
	"net/netip"
	"sync"
)

// shares counts how much of a resource each client is using, so that a limit can keep one client from starving the
// others. The zero value is ready for concurrent use.
type shares struct {
	mu   sync.Mutex
	used map[netip.Addr]int
}

// take reserves one unit for a client, and returns false if the client has already reached limit. After a successful
// call, the caller must call release.
func (s *shares) take(client netip.Addr, limit int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.used[client] >= limit {
		return false
	}

	if s.used == nil {
		s.used = map[netip.Addr]int{}
	}

	s.used[client]++

	return true
}

func (s *shares) release(client netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.used[client]--
	if s.used[client] == 0 {
		delete(s.used, client)
	}
}

// A sharedListener limits the number of open connections for each client. It closes further connections immediately.
type sharedListener struct {
	net.Listener

	limit  int
	shares shares
}

func (l *sharedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}

		client := clientOf(conn.RemoteAddr())
		if l.shares.take(client, l.limit) {
			return &countedConn{Conn: conn, release: sync.OnceFunc(func() { l.shares.release(client) })}, nil
		}

		_ = conn.Close()
	}
}

type countedConn struct {
	net.Conn

	release func()
}

func (c *countedConn) Close() error {
	c.release()

	return c.Conn.Close()
}

// clientOf returns the address that identifies a client for the limits. All loopback addresses count as one client,
// because any process can send from any of them.
func clientOf(remote net.Addr) netip.Addr {
	if address := addressOf(remote).Addr(); !address.IsLoopback() {
		return address
	}

	return netip.Addr{}
}
