package machine

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/parts"
)

// Switch is an Ethernet bridge in a private network namespace. Any number of hosts can be
// attached to it, and servers can run in the namespace itself. No traffic leaves it.
type Switch struct {
	pid     int // a process that keeps the namespace alive
	gateway netip.Addr
	ports   int
	routed  bool // see NewRouter
}

// port is a host's connection to a Switch. It persists across reboots.
type port struct {
	sw      *Switch
	index   int
	address string
	bridge  string // br0, or the dead end while the port is cut
}

func (p *port) name() string { return fmt.Sprint("port", p.index) }

// NewSwitch creates a switch for the duration of t. address, such as "192.0.2.254/24", is the
// switch's own and becomes the default gateway of attached hosts.
func NewSwitch(t testing.TB, address string) *Switch {
	t.Helper()
	parts.Need(t, "root", "ip", "nsenter")
	cmd := exec.Command("sleep", "infinity")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}

	holder, err := Start(cmd)
	if err != nil {
		t.Fatalf("create network namespace: %v", err)
	}

	t.Cleanup(holder.Kill)
	s := &Switch{pid: holder.PID, gateway: netip.MustParsePrefix(address).Addr()}

	// Without a fixed MAC address, the bridge's would change whenever a port is added.
	s.IP(t,
		"link set lo up",
		"link add br0 address "+macAddress(0)+" type bridge",
		"addr add "+address+" dev br0",
		"link set br0 up",
	)

	// Cut ports join a bridge that is down. Without a bridge they would still reach the switch itself.
	s.IP(t, "link add deadend type bridge")
	return s
}

func macAddress(index int) string {
	return fmt.Sprintf("02:00:00:00:%02x:%02x", index>>8, index&0xff)
}

// Attach connects a running host through a new interface eth0 with the given address.
func (s *Switch) Attach(t testing.TB, h *Host, address string) {
	t.Helper()
	s.ports++

	h.port = &port{sw: s, index: s.ports, address: address, bridge: "br0"}
	if err := h.port.plug(t.Context(), h.PID); err != nil {
		t.Fatalf("attach %s: %v", h.name, err)
	}
}

// plug creates the veth pair into the network namespace of pid.
func (p *port) plug(ctx context.Context, pid int) error {
	create := fmt.Sprintf("link add %s type veth peer name eth0 address %s netns %d", p.name(), macAddress(p.index), pid)

	err := runIP(ctx, p.sw.pid, append([]string{create}, p.connection()...)...)
	if err != nil {
		return err
	}

	return runIP(ctx, pid, p.addressing()...)
}

func (p *port) unplug(ctx context.Context) {
	_ = runIP(ctx, p.sw.pid, "link del "+p.name()) // the switch may be gone already
}

// Cut partitions a host from the network. Its link stays up, but all packets are dropped.
func (s *Switch) Cut(t testing.TB, h *Host) {
	t.Helper()
	h.port.bridge = "deadend"
	s.IP(t, h.port.connection()...)
}

// Heal undoes Cut.
func (s *Switch) Heal(t testing.TB, h *Host) {
	t.Helper()
	h.port.bridge = "br0"
	s.IP(t, h.port.connection()...)
}

// IP runs ip(8) commands in the switch's namespace, where the bridge is br0.
func (s *Switch) IP(t testing.TB, commands ...string) {
	t.Helper()
	if err := runIP(t.Context(), s.pid, commands...); err != nil {
		t.Fatal(err)
	}
}

func runIP(ctx context.Context, pid int, commands ...string) error {
	cmd := exec.CommandContext(ctx, "nsenter", "-t", strconv.Itoa(pid), "-n", "--", "ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %q: %w: %s", commands, err, out)
	}

	return nil
}

// Argv returns the command line that runs argv in the switch's namespace.
func (s *Switch) Argv(argv ...string) []string {
	return append([]string{"nsenter", "-t", strconv.Itoa(s.pid), "-n", "--"}, argv...)
}

// DialContext connects to an IP address and port from the switch's namespace.
func (s *Switch) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return inNetwork(s.pid, func() (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	})
}

// Listen opens a TCP port in the switch's namespace. The caller closes it.
func (s *Switch) Listen(address string) (net.Listener, error) {
	return inNetwork(s.pid, func() (net.Listener, error) { return net.Listen("tcp", address) })
}

// DialFrom connects to an IP address and port from the network namespace of a process, whose PID
// is the one that it has on this host.
func (h *Host) DialFrom(ctx context.Context, pid int, network, address string) (net.Conn, error) {
	return inNamespace(fmt.Sprintf("%s/proc/%d/ns/net", h.Root(), pid), func() (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	})
}

// inNetwork opens a socket in the network namespace of a process.
func inNetwork[T any](pid int, open func() (T, error)) (socket T, err error) {
	return inNamespace(fmt.Sprintf("/proc/%d/ns/net", pid), open)
}

func inNamespace[T any](path string, open func() (T, error)) (socket T, err error) {
	ns, err := os.Open(path)
	if err != nil {
		return socket, err
	}
	defer func() { _ = ns.Close() }()

	done := make(chan struct{})
	go inThread(func() {
		defer close(done)

		err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			socket, err = open()
		}
	})

	<-done
	return socket, err
}

// Forward makes a TCP address behind the switch reachable for the duration of t, and returns
// the loopback address to connect to.
func (s *Switch) Forward(t testing.TB, address string) string {
	t.Helper()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = listener.Close() })
	ctx := context.WithoutCancel(t.Context()) // other cleanups may still connect

	relay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}

	go func() {
		for {
			local, err := listener.Accept()
			if err != nil {
				return
			}

			remote, err := s.DialContext(ctx, "tcp", address)
			if err != nil {
				_ = local.Close()
				continue
			}

			go relay(local, remote)
			go relay(remote, local)
		}
	}()

	return listener.Addr().String()
}
