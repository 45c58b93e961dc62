package driver

import (
	"io"
	"math"
	"net"
	"net/netip"
	"runtime"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// bindsBesideWildcard is true on systems where a program can bind a TCP port on one address while another program
// listens on the same port on all addresses. This applies only to TCP, because Go does not set SO_REUSEADDR for UDP.
const bindsBesideWildcard = runtime.GOOS == "freebsd"

// CheckPort returns an error if a program on this host already listens on the port, because publishing the port would
// divert that program's clients. It ignores virtual IPs, because published ports are never forwarded on those.
func CheckPort(port apijail.Port) error {
	addresses, err := PublishedAddresses(port)
	if err != nil {
		return err
	}

	for _, address := range addresses {
		if err := TryPort(port, address); err != nil {
			return err
		}
	}

	// The binds above did not detect a listener on all addresses if the system allows both at once.
	if bindsBesideWildcard && port.Network() == "tcp" {
		return TryPort(port, netip.IPv4Unspecified())
	}

	return nil
}

// PublishedAddresses returns the addresses on which a port is published. That is the port's hostIP, or, if hostIP is
// empty or 0.0.0.0, every IPv4 address of the host except the virtual IPs.
func PublishedAddresses(port apijail.Port) ([]netip.Addr, error) {
	if only := port.Address(); only.IsValid() && only != netip.IPv4Unspecified() {
		return []netip.Addr{only}, nil
	}

	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}

	virtual, err := virtualIPs()
	if err != nil {
		return nil, err
	}

	var all []netip.Addr
	for _, address := range addresses {
		prefix, _ := netip.ParsePrefix(address.String())
		if prefix.Addr().Is4() && !virtual[prefix] {
			all = append(all, prefix.Addr())
		}
	}

	return all, nil
}

func virtualIPs() (map[netip.Prefix]bool, error) {
	bridge, err := net.InterfaceByName(apijail.DefaultBridge)
	if err != nil {
		return nil, nil // there is no bridge before the first jail
	}

	addresses, err := bridge.Addrs()

	virtual := map[netip.Prefix]bool{}
	for _, address := range addresses {
		prefix, _ := netip.ParsePrefix(address.String())
		virtual[prefix] = prefix.IsSingleIP()
	}

	return virtual, err
}

// TryPort tests whether a host port is free on one address, by binding and then releasing it.
func TryPort(port apijail.Port, address netip.Addr) (err error) {
	target := netip.AddrPortFrom(address, uint16(port.HostPort))
	network := PortRelay{Protocol: port.Network(), Listen: target}.Network()

	var socket io.Closer
	if port.Network() == "udp" {
		socket, err = net.ListenUDP(network, net.UDPAddrFromAddrPort(target))
	} else {
		socket, err = net.ListenTCP(network, net.TCPAddrFromAddrPort(target))
	}

	if err != nil {
		return err
	}

	return socket.Close()
}

// SourcePorts returns the longest range of ephemeral ports that contains no published port. Jails use this range as
// source ports when they connect to other machines.
func SourcePorts(published []apijail.Port, protocol string) (first, last uint16) {
	const lowest = 32768

	taken := []int{lowest - 1, math.MaxUint16 + 1}

	for _, port := range published {
		if port.HostPort >= lowest && port.Network() == protocol {
			taken = append(taken, port.HostPort)
		}
	}

	slices.Sort(taken)

	widest := 1
	for i := 2; i < len(taken); i++ {
		if taken[i]-taken[i-1] > taken[widest]-taken[widest-1] {
			widest = i
		}
	}

	return uint16(taken[widest-1] + 1), uint16(taken[widest] - 1)
}

// CheckSourcePorts returns an error if the published ports leave no run of 4096 adjacent ephemeral ports. All jails of
// a host share that run for their outgoing connections (see [SourcePorts]), so a shorter one would allow too few.
func CheckSourcePorts(published []apijail.Port) error {
	const minimum = 4096

	for _, protocol := range []string{"tcp", "udp"} {
		if first, last := SourcePorts(published, protocol); int(last)-int(first) < minimum-1 {
			return ErrExists.Withf("spec.ports: the outgoing connections of jails need %d adjacent %s ports above "+
				"32767 that no jail publishes: choose lower host ports", minimum, protocol)
		}
	}

	return nil
}
