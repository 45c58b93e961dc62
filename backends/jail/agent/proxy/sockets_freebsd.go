package proxy

import (
	"net"
	"syscall"
)

// originalPort always returns 0. On FreeBSD the proxy listens on the ports of the services, so no connection is
// redirected.
func originalPort(*net.TCPConn) uint16 { return 0 }

// sharePorts does nothing, because FreeBSD has no such socket option.
func sharePorts(string, string, syscall.RawConn) error { return nil }
