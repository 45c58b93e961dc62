package machine

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// NewRouter is NewSwitch for hosts that share no segment, like rented servers. Each gets its address as a /32, and
// 2001:db8::N for an address that ends in .N. The router drops IPv4 packets with any other source.
func NewRouter(t testing.TB, address string) *Switch {
	t.Helper()

	s := NewSwitch(t, address)
	s.routed = true

	// The bridge has no ports, and swallows the packets for hosts that are off.
	s.IP(t, "link set br0 arp off", "route add default dev br0", "addr add "+IPv6Of(s.gateway).String()+" dev lo")

	for _, setting := range []string{"ipv4/ip_forward", "ipv4/conf/all/rp_filter", "ipv4/conf/default/rp_filter", "ipv6/conf/all/forwarding"} {
		_, err := inNetwork(s.pid, func() (any, error) { return nil, os.WriteFile("/proc/sys/net/"+setting, []byte("1"), 0) })
		if err != nil {
			t.Fatal(err)
		}
	}

	return s
}

// IPv6Of returns the second address of a host behind a router.
func IPv6Of(address netip.Addr) netip.Addr {
	return netip.MustParseAddr(fmt.Sprint("2001:db8::", address.As4()[3]))
}

func (p *port) host() netip.Addr { return netip.MustParsePrefix(p.address).Addr() }

// routes returns the commands that "replace" or "flush" the router's ways to the host.
func (p *port) routes(verb string) []string {
	return []string{
		fmt.Sprintf("route %s %s dev %s", verb, p.host(), p.name()),
		fmt.Sprintf("route %s %s dev %s", verb, IPv6Of(p.host()), p.name()),
	}
}

// connection returns the commands that connect the port, or cut it.
func (p *port) connection() []string {
	attach := "link set " + p.name() + " master " + p.bridge + " up"

	switch {
	case !p.sw.routed:
		return []string{attach}
	case p.bridge != "br0":
		return append(p.routes("flush"), attach)
	default:
		detach := []string{"link set " + p.name() + " nomaster up", "addr replace fe80::1/64 nodad dev " + p.name()}
		return append(detach, p.routes("replace")...)
	}
}

// addressing returns the commands that configure the host's end.
func (p *port) addressing() []string {
	if !p.sw.routed {
		return []string{"addr add " + p.address + " dev eth0", "link set eth0 up", "route add default via " + p.sw.gateway.String()}
	}

	return []string{
		"link set eth0 up",
		fmt.Sprintf("addr add %s dev eth0", p.host()),
		fmt.Sprintf("addr add %s nodad dev eth0", IPv6Of(p.host())),
		fmt.Sprintf("route add default via %s dev eth0 onlink", p.sw.gateway),
		"route add ::/0 via fe80::1 dev eth0",
	}
}

// Capture calls see with each packet on any port, without its Ethernet header, until t ends.
func (s *Switch) Capture(t testing.TB, see func(packet []byte)) {
	t.Helper()

	allProtocols := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})

	fd, err := inNetwork(s.pid, func() (int, error) {
		return unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(allProtocols))
	})
	if err == nil {
		err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20)
	}
	if err != nil {
		t.Fatal(err)
	}

	socket := os.NewFile(uintptr(fd), "capture")

	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	t.Cleanup(func() { _ = socket.Close() })

	reader.Go(func() {
		packet := make([]byte, 1<<16)

		for size, err := socket.Read(packet); err == nil; size, err = socket.Read(packet) {
			see(packet[:size])
		}
	})
}
