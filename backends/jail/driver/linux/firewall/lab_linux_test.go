package firewall

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// A box is a network namespace that stands for a machine or a jail. It has servers on port 80.
type box struct {
	t       *testing.T
	name    string
	path    string
	address netip.Addr
	link    int // of a jail: the index of the host's end

	datagrams sync.Map // those that it has received
}

func newBox(t *testing.T, name, address string) *box {
	parts.Need(t, "root", "ip")

	var namespace *os.File

	must.NoError(t, netthread.Run(func(*os.File) (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}

		namespace, err = os.Open("/proc/thread-self/ns/net")

		return err
	}))
	t.Cleanup(func() { _ = namespace.Close() })

	b := &box{t: t, name: name, address: netip.MustParseAddr(address)}
	b.path = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace.Fd())

	// These are inherited from the machine.
	for _, setting := range []string{"ip_forward", "conf/default/forwarding", "conf/all/rp_filter", "conf/default/rp_filter"} {
		b.sysctl("ipv4/"+setting, "0")
	}

	b.serve(80)

	return b
}

func (b *box) do(f func() error) {
	b.t.Helper()
	must.NoError(b.t, netthread.In(b.path, f))
}

func (b *box) sysctl(name, value string) {
	b.do(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) })
}

func (b *box) run(input string, argv ...string) (output string) {
	b.t.Helper()

	b.do(func() error {
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Stdin = strings.NewReader(input)

		printed, err := cmd.CombinedOutput()
		output = string(printed)

		if err != nil {
			return fmt.Errorf("%s: %w: %s", argv, err, printed)
		}

		return nil
	})

	return output
}

func (b *box) ip(format string, args ...any) {
	b.t.Helper()
	b.run("link set lo up\n"+strings.ReplaceAll(fmt.Sprintf(format, args...), ";", "\n"), "ip", "-batch", "-")
}

func (b *box) nft(script string) string {
	b.t.Helper()
	parts.Need(b.t, "jails-root", "chroot")

	return b.run("", "chroot", parts.Dir("jails-root"), "/usr/sbin/nft", script)
}

// serve echoes on TCP, and records what it gets on UDP.
func (b *box) serve(port int) {
	var tcp net.Listener
	var udp net.PacketConn

	b.do(func() (err error) {
		tcp, err = net.Listen("tcp4", fmt.Sprint(":", port))
		if err == nil {
			udp, err = net.ListenPacket("udp4", fmt.Sprint(":", port))
		}

		return err
	})
	b.t.Cleanup(func() { _ = errors.Join(tcp.Close(), udp.Close()) })

	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			context.AfterFunc(b.t.Context(), func() { _ = conn.Close() })

			go func() { _, _ = io.Copy(conn, conn) }()
		}
	}()

	go func() {
		data := make([]byte, 256)
		for size, _, err := udp.ReadFrom(data); err == nil; size, _, err = udp.ReadFrom(data) {
			b.datagrams.Store(string(data[:size]), true)
		}
	}()
}

// A path is open or closed, for connections and for single datagrams.
type path struct {
	from   *box
	to     *box
	open   bool
	via    string // the default is port 80 of to
	source string // a forged address
}

func open(from, to *box) path { return path{from: from, to: to, open: true} }

func closed(from, to *box) path { return path{from: from, to: to} }

func (p path) at(address string) path {
	p.via = address
	return p
}

func (p path) as(source string) path {
	p.source = source
	return p
}

// timeoutFor is short for what must not happen: the kernel delivers a packet before it returns to the sender.
func timeoutFor(expected bool) time.Duration {
	if expected {
		return 10 * time.Second
	}

	return 400 * time.Millisecond
}

func (p path) dial(network string) (conn net.Conn, err error) {
	var dialer net.Dialer

	// UDP has no handshake, so a timeout could only expire because the machine is busy.
	if network != "udp4" {
		dialer.Timeout = timeoutFor(p.open)
	}

	if p.source != "" {
		dialer.LocalAddr = &net.UDPAddr{IP: net.ParseIP(p.source)}
		dialer.Control = func(_, _ string, socket syscall.RawConn) error {
			return socket.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) })
		}
	}

	err = netthread.In(p.from.path, func() (err error) {
		conn, err = dialer.Dial(network, cmp.Or(p.via, p.to.address.String()+":80"))
		return err
	})

	return conn, err
}

func (p path) connects() bool {
	conn, err := p.dial("tcp4")

	return err == nil && conn.Close() == nil
}

func (p path) delivers(t *testing.T) bool {
	conn, err := p.dial("udp4")
	if err != nil {
		t.Error(err)
		return false
	}
	defer conn.Close() //nolint:errcheck // only a probe

	token := rand.Text()
	poll := wait.Poll{Interval: 5 * time.Millisecond, Timeout: timeoutFor(p.open)}

	return poll.Until(t.Context(), func() (bool, error) {
		_, _ = conn.Write([]byte(token))
		_, received := p.to.datagrams.Load(token)

		return received, nil
	}) == nil
}

func expect(t *testing.T, when string, paths ...path) {
	var probes sync.WaitGroup
	defer probes.Wait()

	for _, p := range paths {
		check := func(protocol string, isOpen bool) {
			if isOpen != p.open {
				t.Errorf("%s: %s from %s %s to %s %s: open is %t", when, protocol, p.from.name, p.source, p.to.name, p.via, isOpen)
			}
		}

		probes.Go(func() { check("UDP", p.delivers(t)) })

		if p.source == "" {
			probes.Go(func() { check("TCP", p.connects()) })
		}
	}
}

// A node is a host with a Firewall. Its jails are in 10.78.N.0/24.
type node struct {
	*box

	firewall *Firewall
	gateway  netip.Prefix
	last     netip.Addr
}

// newLAN returns the default gateway of all nodes, which is also a metadata service.
func newLAN(t *testing.T) *box {
	lan := newBox(t, "the LAN", "192.0.2.254")
	lan.ip("link add switch up type bridge; address add 192.0.2.254/24 dev switch; address add 169.254.169.254 dev switch")
	lan.ip("address add 100.100.100.200 dev switch")
	lan.serve(53)

	return lan
}

func bridgeMAC() driver.MAC { return driver.MAC{2, 0, 0, 0, 0, 1} }

func newNode(lan *box, number int) *node {
	n := &node{box: newBox(lan.t, fmt.Sprint("node ", number), fmt.Sprint("192.0.2.", number)), firewall: New(lan.t.TempDir())}
	n.gateway = netip.MustParsePrefix(fmt.Sprintf("10.78.%d.1/24", number))
	n.last = n.gateway.Addr()
	n.t.Cleanup(n.firewall.disconnect)

	lan.ip("link add n%d up master switch type veth peer name eth0 netns %s; route add %s via %s",
		number, n.path, n.gateway.Masked(), n.address)
	n.ip("link set eth0 up; address add %s/24 dev eth0; route add default via %s", n.address, lan.address)
	n.ip("link add keel0 index 100 address %s up type bridge; address add %s dev keel0", bridgeMAC(), n.gateway)

	n.do(func() error { return BridgeFilter().Attach(100) })
	n.update(func(c *Config) { c.Bridges = []string{"keel0"} })

	return n
}

func (n *node) update(change func(*Config)) {
	n.t.Helper()
	n.do(func() error { return n.firewall.Update(n.t.Context(), change) })
}

func (n *node) status() (status Status) {
	n.do(func() (err error) {
		status, err = n.firewall.Status(n.t.Context())
		return err
	})

	return status
}

func (b *box) prefix() netip.Prefix { return netip.PrefixFrom(b.address, 24) }

func (b *box) mac() driver.MAC { return driver.MAC(append([]byte{2, 0}, b.address.AsSlice()...)) }

func (n *node) jail(name string, access apijail.Access) *box {
	n.last = n.last.Next()

	j := newBox(n.t, name, n.last.String())
	j.serve(53)
	j.link = 100 + int(n.last.As4()[3])

	n.ip("link add j%d index %[1]d up master keel0 type veth peer name eth0 address %s netns %s;"+
		"link set j%[1]d type bridge_slave hairpin on", j.link, j.mac(), j.path)
	j.ip("link set eth0 up; address add %s dev eth0; route add default via %s dev eth0 onlink", j.address, n.gateway.Addr())

	n.do(func() error { return LinkFilter(j.prefix(), j.mac(), bridgeMAC()).Attach(j.link) })
	n.set(j, access)

	return j
}

func (n *node) set(j *box, access apijail.Access) {
	n.update(func(c *Config) { c.Policy.SetJail(j.name, isolation.Jail{Address: j.prefix(), Access: access}) })
}

// publish forwards a port of the host to port 80 of a jail.
func (n *node) publish(j *box, hostIP string, port int) {
	target := Target{Address: j.prefix(), OnBridge: []netip.Addr{n.gateway.Addr()}}
	for _, protocol := range []string{"TCP", "UDP"} {
		target.Ports = append(target.Ports, apijail.Port{ContainerPort: 80, HostIP: hostIP, HostPort: port, Protocol: protocol})
	}

	n.update(func(c *Config) { c.Targets[fmt.Sprint(port)] = target })
}

// behind returns a machine on a private network of the node, to which the LAN has a route.
func (n *node) behind(lan *box) *box {
	b := newBox(n.t, "a private machine", "198.51.100.2")

	n.ip("link add eth1 up type veth peer name eth0 netns %s; address add 198.51.100.1/24 dev eth1", b.path)
	b.ip("link set eth0 up; address add %s dev eth0; route add default via 198.51.100.1", b.prefix())
	lan.ip("route add %s via %s", b.address, n.address)

	return b
}

// withAndWithoutBridgeNetfilter runs a check for both. Docker and Kubernetes load that module.
func (n *node) withAndWithoutBridgeNetfilter(check func(when string)) {
	if _, err := os.Stat("/proc/sys/net/bridge"); err == nil {
		n.sysctl("bridge/bridge-nf-call-iptables", "1")
		check("with br_netfilter")
		n.sysctl("bridge/bridge-nf-call-iptables", "0")
	}

	check("without br_netfilter")
}

func app(name string, networks ...string) apijail.Access {
	return (&apijail.Jail{Spec: apijail.Spec{Network: apijail.Network{Domain: name, Networks: networks}}}).Access()
}
