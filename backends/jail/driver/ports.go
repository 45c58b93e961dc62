package driver

import (
	"errors"
	"net"
	"net/netip"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
)

// bindsBesideWildcard is true where, with SO_REUSEADDR, a port on one address and the same port on
// all addresses do not conflict.
const bindsBesideWildcard = runtime.GOOS == "freebsd"

// CheckPort returns an error if a program of this host listens on a port, so that publishing it
// would divert that program's clients. Virtual IPs do not count, because they are never forwarded.
func CheckPort(port apijail.Port) error {
	addresses, err := publishedAddresses(port)
	if err != nil {
		return err
	}

	for _, address := range addresses {
		if err := tryPort(port, address); err != nil {
			return err
		}
	}

	// On Linux, a listener on all addresses has made one of those fail already.
	if bindsBesideWildcard {
		return tryPort(port, netip.IPv4Unspecified())
	}

	return nil
}

// publishedAddresses returns the IPv4 addresses of the host on which a port would be published.
func publishedAddresses(port apijail.Port) ([]netip.Addr, error) {
	if only, err := netip.ParseAddr(port.HostIP); err == nil {
		return []netip.Addr{only}, nil
	}

	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}

	var all []netip.Addr
	for _, iface := range interfaces {
		addresses, err := iface.Addrs()
		if err != nil {
			return nil, err
		}

		for _, address := range addresses {
			prefix, _ := netip.ParsePrefix(address.String())
			virtual := iface.Name == apijail.DefaultBridge && prefix.IsSingleIP()
			if prefix.Addr().Is4() && !virtual {
				all = append(all, prefix.Addr())
			}
		}
	}

	return all, nil
}

// tryPort binds a port on one address, and releases it.
func tryPort(port apijail.Port, address netip.Addr) error {
	kind := unix.SOCK_STREAM
	if port.Network() == "udp" {
		kind = unix.SOCK_DGRAM
	}

	syscall.ForkLock.RLock() // a child that is being started would hold the port for a moment
	defer syscall.ForkLock.RUnlock()

	socket, err := unix.Socket(unix.AF_INET, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket) //nolint:errcheck // nothing was written

	// This ignores closed connections. On Linux, it would also let two UDP sockets share an address.
	if kind == unix.SOCK_STREAM || bindsBesideWildcard {
		if err := unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
			return err
		}
	}

	err = unix.Bind(socket, &unix.SockaddrInet4{Port: port.HostPort, Addr: address.As4()})

	removedMeanwhile := errors.Is(err, unix.EADDRNOTAVAIL) && port.HostIP == ""
	if err == nil || removedMeanwhile {
		return nil
	}

	target := netip.AddrPortFrom(address, uint16(port.HostPort))

	return &net.OpError{Op: "bind", Net: port.Network(), Addr: net.TCPAddrFromAddrPort(target), Err: err}
}
