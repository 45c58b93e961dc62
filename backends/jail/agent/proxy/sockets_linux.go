package proxy

import (
	"encoding/binary"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// originalPort returns the port that a client connected to before nftables redirected the connection, or 0 if that port
// is unknown.
func originalPort(client *net.TCPConn) (port uint16) {
	socket, err := client.SyscallConn()
	if err != nil {
		return 0
	}

	_ = socket.Control(func(fd uintptr) { // after an error the port stays 0
		// Package unix has no getsockopt function for a sockaddr_in. The IPv6Mreq variant has a large enough buffer, in
		// which the port is at offset 2.
		address, err := unix.GetsockoptIPv6Mreq(int(fd), unix.SOL_IP, unix.SO_ORIGINAL_DST)
		if err == nil {
			port = binary.BigEndian.Uint16(address.Multiaddr[2:])
		}
	})

	return port
}

// sharePorts is a Control function for net.Dialer that lets connections to different destinations use the same local
// port. Without it, binding to a source address reserves a port exclusively, so the connections to all destinations
// compete for one range of ports.
func sharePorts(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) // since Linux 4.2
	})
}
