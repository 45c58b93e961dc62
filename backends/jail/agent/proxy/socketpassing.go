package proxy

import (
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// When a proxy process is replaced, it passes the listening sockets of the services and of the cluster's DNS to its
// successor, as HAProxy does at a reload. These sockets stay open throughout, so no connection is refused, and no
// queued connection is lost. The sockets for Config.Local are not passed: the successor opens them again.

// socketsPerMessage is below the limits of Linux and FreeBSD for SCM_RIGHTS, see unix(7).
const socketsPerMessage = 100

// sendSockets sends the listening sockets of the services and of the cluster's DNS to the proxy process that replaces
// this one. The payload of each message is a single space, which the receiver's JSON decoder skips. If a socket cannot
// be sent, the new process opens its own.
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
			_ = raw.Control(func(fd uintptr) { descriptors = append(descriptors, int(fd)) }) // p.mu keeps fd open
		}
	}

	for batch := range slices.Chunk(descriptors, socketsPerMessage) {
		_, _, _ = conn.WriteMsgUnix([]byte(" "), unix.UnixRights(batch...), nil)
	}
}

// inheritedSockets holds the sockets that the previous proxy process has passed on, until they are put to use. The zero
// value is an empty set.
type inheritedSockets struct {
	tcp map[netip.AddrPort]*net.TCPListener
	udp map[netip.AddrPort]net.PacketConn
}

// A socketReader reads data from a Unix connection, and collects the sockets that are passed along with the data.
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

	messages, _ := unix.ParseSocketControlMessage(control[:controlLength]) // the kernel's messages are well-formed

	for _, message := range messages {
		descriptors, _ := unix.ParseUnixRights(&message)
		for _, fd := range descriptors {
			r.into.add(os.NewFile(uintptr(fd), "inherited socket"))
		}
	}

	return n, nil
}

// add stores the socket behind a received file descriptor, and closes file.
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

// close closes the inherited sockets that have not been taken.
func (i *inheritedSockets) close() {
	for _, socket := range i.tcp {
		_ = socket.Close()
	}

	for _, socket := range i.udp {
		_ = socket.Close()
	}

	*i = inheritedSockets{}
}
