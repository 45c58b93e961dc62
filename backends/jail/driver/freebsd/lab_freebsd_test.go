//go:build freebsd_vm

package freebsd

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
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/netpaths"
)

// A lab is the machines of a scenario. Each is a jail with its own network stack and pf, so the host stays as it is.
type lab struct {
	*testing.T
	netpaths.Scenario

	nodes   []driver.Driver
	sockets map[string]*net.UnixConn // by name; see TestLabSockets

	datagrams sync.Map // the receiver of each
}

// labRunner runs the commands of a driver in the jail of its node.
type labRunner struct {
	command.Exec

	jail string
}

func (r labRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	c.Argv = append([]string{"/usr/sbin/jexec", r.jail}, c.Argv...)

	return r.Exec.Run(ctx, c)
}

func (l *lab) must(errs ...error) {
	l.Helper()

	if err := errors.Join(errs...); err != nil {
		l.Fatal(err)
	}
}

func (l *lab) sh(jail, script string) string {
	l.Helper()

	return shell(l.T, "jexec "+jail+" sh -ec '"+script+"'")
}

func newLab(t *testing.T, scenario netpaths.Scenario) *lab {
	l := &lab{T: t, Scenario: scenario, sockets: map[string]*net.UnixConn{}}

	shell(t, "jail -c name=lab path=/ persist vnet children.max=32")
	t.Cleanup(func() { shell(t, "jail -R lab") })

	l.sh("lab", `ifconfig lo0 127.0.0.1/8; ifconfig bridge0 create 192.0.2.254/24 up; ifconfig bridge0 169.254.169.254/32 alias
		ifconfig bridge0 100.100.100.200/32 alias`)
	l.enter(netpaths.LAN, "lab")

	for i := range scenario.Nodes {
		l.addNode(i)
	}

	l.sh(labNode(0), `ifconfig epair99 create 198.51.100.1/24 up; jail -c name=private path=/ persist vnet vnet.interface=epair99b`)
	l.sh(labNode(0)+".private", "ifconfig epair99b 198.51.100.2/24 up; route add default 198.51.100.1")
	l.enter(netpaths.Private, labNode(0)+".private")

	return l
}

func labNode(i int) string { return fmt.Sprint("lab.n", i+1) }

func (l *lab) addNode(i int) {
	l.sh("lab", fmt.Sprintf(`ifconfig epair%d create up; ifconfig bridge0 addm epair%[1]da; ifconfig epair%[1]db name uplink
		jail -c name=n%[1]d path=/ persist vnet vnet.interface=uplink children.max=16
		route add 10.78.%[1]d.0/24 192.0.2.%[1]d`, i+1))
	l.sh(labNode(i), "ifconfig lo0 127.0.0.1/8; ifconfig uplink "+netpaths.Node(i)+`/24 up; route add default 192.0.2.254
		sysctl net.inet.ip.forwarding=1 net.inet.ip.redirect=0; pfctl -e`)
	l.enter(netpaths.Node(i), labNode(i))

	d := New(Options{Run: labRunner{jail: labNode(i)}, Root: "/", Dir: l.TempDir()})
	l.nodes = append(l.nodes, d)

	l.configure(i, "")
	l.must(d.Network.EnsureBridge(l.Context(), "keel0"), d.Isolate(l.Context(), func(p *isolation.Policy) { *p = l.Policy(i) }))

	for n, jail := range l.Jails(i) {
		link := driver.Link{Name: fmt.Sprint("kl", n), Jail: jail.Name, Bridge: "keel0", Address: jail.Address}
		link.Gateway = apijail.Gateway(jail.Address)
		link.MACs = [2]driver.MAC{{2, 1, byte(n)}, {2, 2, byte(n)}}

		var ports []apijail.Port
		for port, hostIP := range jail.Ports {
			for _, protocol := range []string{"TCP", "UDP"} {
				ports = append(ports, apijail.Port{ContainerPort: 80, HostPort: port, HostIP: hostIP, Protocol: protocol})
			}
		}

		l.sh(labNode(i), "jail -c path=/ persist vnet name="+jail.Name)
		l.must(d.Network.Attach(l.Context(), link), d.Network.Publish(l.Context(), link, ports))
		l.enter(jail.Name, labNode(i)+"."+jail.Name)
	}
}

// configure loads what the recipe makes of an operator's rules. Its second block follows a line "block all".
func (l *lab) configure(node int, rules string) {
	const head = `no nat on uplink inet from 10.78.0.0/16 to 10.78.0.0/16
nat on uplink inet from (keel0:network) to any -> (uplink:0)
nat-anchor keel-ingress
rdr-anchor keel-ingress
anchor keel-ingress
`
	rules = strings.Replace(rules, "block all\n", "block all\npass tagged keel-ingress\nanchor keel-ingress inet\n", 1)

	l.sh(labNode(node), `echo "`+head+rules+`" | pfctl -f -; pfctl -F states`)
}

// TestLabSockets is the process that a lab has in each jail. For each type that it reads from file 3, it sends a socket.
func TestLabSockets(t *testing.T) {
	if os.Getenv("KEEL_LAB") == "" {
		return
	}

	for kind := make([]byte, 1); ; {
		if size, _ := syscall.Read(3, kind); size < 1 {
			return
		}

		fd, err := syscall.Socket(syscall.AF_INET, int(kind[0]), 0)
		if err := errors.Join(err, syscall.Sendmsg(3, kind, syscall.UnixRights(fd), nil, 0), syscall.Close(fd)); err != nil {
			t.Fatal(err)
		}
	}
}

// enter lets the test use the network stack of a jail, and starts its servers.
func (l *lab) enter(name, jail string) {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	self, selfErr := os.Executable()
	l.must(err, selfErr)

	cmd := exec.CommandContext(l.Context(), "jexec", jail, "env", "KEEL_LAB=1", self, "-test.run", "^TestLabSockets$")
	cmd.ExtraFiles = []*os.File{os.NewFile(uintptr(pair[1]), "")}
	l.must(cmd.Start(), cmd.ExtraFiles[0].Close())
	l.Cleanup(func() { _ = cmd.Wait() })

	l.sockets[name] = adopt(l, pair[0], net.FileConn).(*net.UnixConn)

	for _, port := range []int{53, 80} {
		listener := l.socket(name, syscall.SOCK_STREAM, "", port)
		l.must(syscall.Listen(listener, 128))
		adopt(l, listener, net.FileListener) // the kernel completes the handshakes

		udp := adopt(l, l.socket(name, syscall.SOCK_DGRAM, "", port), net.FileConn)

		go func() {
			data := make([]byte, 2048)
			for size, err := udp.Read(data); err == nil; size, err = udp.Read(data) {
				l.datagrams.Store(string(data[:size]), name)
			}
		}()
	}
}

// adopt hands a socket to package net until the end of the test.
func adopt[T io.Closer](l *lab, fd int, convert func(*os.File) (T, error)) T {
	file := os.NewFile(uintptr(fd), "")
	socket, err := convert(file)
	l.must(err, file.Close())
	l.Cleanup(func() { _ = socket.Close() })

	return socket
}

// socket returns a bound one that does not block. Its address may be forged, or empty.
func (l *lab) socket(name string, kind byte, address string, port int) int {
	control := make([]byte, syscall.CmsgSpace(4))

	_, writeErr := l.sockets[name].Write([]byte{kind})
	_, _, _, _, readErr := l.sockets[name].ReadMsgUnix([]byte{0}, control)
	messages, err := syscall.ParseSocketControlMessage(control)
	l.must(writeErr, readErr, err)

	fds, err := syscall.ParseUnixRights(&messages[0])
	l.must(err)

	local := &syscall.SockaddrInet4{Addr: netip.MustParseAddr(cmp.Or(address, "0.0.0.0")).As4(), Port: port}
	l.must(syscall.SetsockoptInt(fds[0], syscall.IPPROTO_IP, syscall.IP_BINDANY, 1), syscall.Bind(fds[0], local), syscall.SetNonblock(fds[0], true))

	return fds[0]
}

// A labFlow is one socket that tries a path.
type labFlow struct {
	netpaths.Path

	kind byte
	fd   int
}

func (l *lab) open(p netpaths.Path, kind byte) labFlow {
	f := labFlow{p, kind, l.socket(p.From, kind, p.Source, 0)}
	l.Cleanup(func() { _ = syscall.Close(f.fd) })

	target := l.Target(p)
	_ = syscall.Connect(f.fd, &syscall.SockaddrInet4{Addr: target.Addr().As4(), Port: int(target.Port())})

	return f
}

func (l *lab) getsThrough(f labFlow, round string) bool {
	if f.kind == syscall.SOCK_STREAM {
		_, err := syscall.Getpeername(f.fd)
		return err == nil
	}

	token := fmt.Sprint(round, f.fd)
	_, _ = syscall.Write(f.fd, []byte(token))
	receiver, _ := l.datagrams.Load(token)

	return receiver == f.To
}

func (l *lab) expect(when string, paths ...netpaths.Path) {
	var flows []labFlow

	for _, p := range paths {
		flows = append(flows, l.open(p, syscall.SOCK_DGRAM))

		if p.Source == "" {
			flows = append(flows, l.open(p, syscall.SOCK_STREAM))
		}
	}

	l.expectFlows(when, flows...)
}

// expectFlows gives the closed ones a few more attempts after all open ones have worked.
func (l *lab) expectFlows(when string, flows ...labFlow) {
	round := rand.Text()
	isWrong := func(f labFlow) bool { return l.getsThrough(f, round) != f.Open }
	isRight := func(f labFlow) bool { return !isWrong(f) }
	good := 0

	_ = wait.Poll{Interval: 300 * time.Millisecond, Timeout: 20 * time.Second}.Until(l.Context(), func() (bool, error) {
		if len(slices.DeleteFunc(slices.Clone(flows), isRight)) == 0 {
			good++
		}

		return good == 4, nil
	})

	for _, f := range slices.DeleteFunc(flows, isRight) {
		l.Errorf("%s: not true for sockets of type %d: %+v", when, f.kind, f.Path)
	}
}
