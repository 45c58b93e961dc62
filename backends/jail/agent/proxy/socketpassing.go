package proxy

import (
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// A process that is released passes its listening sockets to its successor, as HAProxy does at a reload. They
// stay open throughout, so no connection is refused, and none that waits in a queue is lost.

// socketsPerMessage is below the limits of Linux and FreeBSD for SCM_RIGHTS, see unix(7).
const socketsPerMessage = 100

// sendSockets passes all listening sockets on a connection. Each message is a space, which a JSON decoder skips.
// A socket that cannot be sent is opened anew by the successor.
func (p *Proxy) sendSockets(conn *net.UnixConn) {
	p.mu.RLock()
	defer p.mu.RUnlock()

	sockets := slices.Clone(p.dnsSockets)
	for _, l := range p.listeners {
		sockets = append(sockets, l.TCPListener)
	}

	var descriptors []int

	for _, socket := range sockets {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { descriptors = append(descriptors, int(fd)) }) // mu keeps it open
		}
	}

	for batch := range slices.Chunk(descriptors, socketsPerMessage) {
		_, _, _ = conn.WriteMsgUnix([]byte(" "), unix.UnixRights(batch...), nil)
	}
}

// inheritedSockets has the sockets of a predecessor that are not in use yet. The zero value has none.
type inheritedSockets struct {
	tcp map[netip.AddrPort]*net.TCPListener
	udp map[netip.AddrPort]net.PacketConn
}

// A socketReader reads from a connection, and keeps the sockets that arrive on it.
type socketReader struct {
	conn *net.UnixConn
	into *inheritedSockets
}

func (r socketReader) Read(data []byte) (int, error) {
	const descriptorSize = 4

	control := make([]byte, unix.CmsgSpace(socketsPerMessage*descriptorSize))

	n, controlLength, _, _, err := r.conn.ReadMsgUnix(data, control)
	if err != nil {
		return 0, err
	}

	messages, _ := unix.ParseSocketControlMessage(control[:controlLength]) // the kernel has made them

	for _, message := range messages {
		descriptors, _ := unix.ParseUnixRights(&message)
		for _, fd := range descriptors {
			r.into.add(os.NewFile(uintptr(fd), "inherited socket"))
		}
	}

	return n, nil
}

// add takes over a file.
func (i *inheritedSockets) add(file *os.File) {
	defer file.Close() //nolint:errcheck // the socket has its own descriptor

	if i.tcp == nil {
		i.tcp = map[netip.AddrPort]*net.TCPListener{}
		i.udp = map[netip.AddrPort]net.PacketConn{}
	}

	socket, err := net.FileListener(file)
	if err == nil {
		i.tcp[addressOf(socket.Addr())] = socket.(*net.TCPListener)
	} else if socket, err := net.FilePacketConn(file); err == nil {
		i.udp[addressOf(socket.LocalAddr())] = socket
	}
}

func addressOf(address net.Addr) netip.AddrPort {
	parsed, _ := netip.ParseAddrPort(address.String()) // all sockets are IPv4

	return parsed
}

// take removes a socket from a map, and reports whether it was there.
func take[Socket any](sockets map[netip.AddrPort]Socket, address netip.AddrPort) (Socket, bool) {
	socket, exists := sockets[address]
	delete(sockets, address)

	return socket, exists
}

// close closes what has not been taken.
func (i *inheritedSockets) close() {
	for _, socket := range i.tcp {
		_ = socket.Close()
	}

	for _, socket := range i.udp {
		_ = socket.Close()
	}

	*i = inheritedSockets{}
}
