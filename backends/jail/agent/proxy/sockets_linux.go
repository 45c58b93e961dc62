package proxy

import (
	"encoding/binary"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// originalPort returns the port to which a client has connected before nftables changed it, or 0.
func originalPort(client *net.TCPConn) (port uint16) {
	socket, err := client.SyscallConn()
	if err != nil {
		return 0
	}

	_ = socket.Control(func(fd uintptr) { // after an error the port stays 0
		// There is no call for a sockaddr_in. This one has a buffer of its size, with the port at offset 2.
		address, err := unix.GetsockoptIPv6Mreq(int(fd), unix.SOL_IP, unix.SO_ORIGINAL_DST)
		if err == nil {
			port = binary.BigEndian.Uint16(address.Multiaddr[2:])
		}
	})

	return port
}

// sharePorts is a net.Dialer's Control. Without it, a socket with a source address takes its port from the
// connections to all other destinations.
func sharePorts(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) // since Linux 4.2
	})
}
