package driver

import (
	"context"
	"net"
)

// A Quarantine blocks all connections to a jail, even from its host and from other jails, as during an updateTrial.
type Quarantine interface {
	// Impose isolates an attached jail that has no process yet. That lasts until Lift, or until the jail is
	// destroyed, but Network.Attach may end it too. The jail can still reach others if Dialer is not nil.
	Impose(ctx context.Context, l Link) error

	// Lift ends the isolation. A jail that is not isolated or does not exist is not an error.
	Lift(ctx context.Context, l Link) error

	// EnableLoopback lets a jail that is never attached reach itself at 127.0.0.1.
	EnableLoopback(ctx context.Context, jail string) error

	// Dialer returns the way for probes to reach an isolated jail. It is nil if the system has none.
	Dialer(l Link) DialFunc
}

// A DialFunc is like [net.Dialer.DialContext], for an IP address and a port.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)
