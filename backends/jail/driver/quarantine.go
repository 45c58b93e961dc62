package driver

import (
	"context"
	"net"
)

// A Quarantine blocks all connections to a jail, even from its host and from other jails. It is used, for example,
// while a new version of a jail is tried out (spec.updateTrial).
type Quarantine interface {
	// Impose isolates a jail that is attached but has no processes yet. The isolation lasts until Lift is called or the
	// jail is destroyed. A call of Network.Attach may also end it. On systems where Dialer returns a function, the jail
	// can still open outgoing connections.
	Impose(ctx context.Context, l Link) error

	// Lift ends the isolation. It also succeeds if the jail is not isolated or does not exist.
	Lift(ctx context.Context, l Link) error

	// EnableLoopback brings up 127.0.0.1 in a jail that is never attached to a bridge, so that its processes can reach
	// each other.
	EnableLoopback(ctx context.Context, jail string) error

	// Dialer returns a function with which probes can connect to an isolated jail, or nil if the system cannot provide
	// one.
	Dialer(l Link) DialFunc
}

// A DialFunc is like [net.Dialer.DialContext], but address must be an IP address with a port, not a host name.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)
