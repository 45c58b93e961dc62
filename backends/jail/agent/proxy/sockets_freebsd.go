package proxy

import (
	"net"
	"syscall"
)

// originalPort returns 0, because on FreeBSD the proxy listens on the ports of the services.
func originalPort(*net.TCPConn) uint16 { return 0 }

// sharePorts has no option to set on FreeBSD.
func sharePorts(string, string, syscall.RawConn) error { return nil }
