package proxy

import "net"

// originalPort returns 0, because on FreeBSD the proxy listens on the ports of the services.
func originalPort(*net.TCPConn) uint16 { return 0 }
