package contract

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// The addresses of the link between the host and its neighbour, with the prefix length 24.
const (
	HostAddress      = "198.18.0.1"
	NeighbourAddress = "198.18.0.2"
)

// Traffic lets the contract evaluate a real host's network by who gets which answer. The image must
// have sh and nc.
type Traffic struct {
	// Serve is a script that answers each connection to TCP port 80 with the jail's host name.
	Serve string
	// Impersonate returns a script with which the root of a jail, which has the link own, tries
	// everything to take over the traffic of the link victim. It may fail.
	Impersonate func(own, victim driver.Link) string
	// Disconnect returns scripts that each break the jail's link from inside. It is nil if a
	// jail cannot do that.
	Disconnect func(own driver.Link) []string
	// Neighbour creates another machine with NeighbourAddress, gives the host HostAddress, and
	// returns a function that runs a script there and returns its output.
	Neighbour func(t *testing.T) (run func(script string) string)
	// BlockNeighbour adds a rule to the operator's own firewall that blocks NeighbourAddress.
	BlockNeighbour func(t *testing.T)
	// RouteToHost returns a script that makes the neighbour send packets for an address to HostAddress.
	RouteToHost func(address string) string
}

func (traffic *Traffic) scenarios() []jailScenario {
	scenarios := []jailScenario{
		{"traffic: everyone reaches a published port, until it is withdrawn", (*jailFixture).reachPublishedPort},
		{"traffic: the operator's firewall applies to a published port", (*jailFixture).obeyFirewall},
		{"traffic: no jail can take the address of another", (*jailFixture).keepAddress},
		{"traffic: a port is not available beside a listener of the host", (*jailFixture).besideListener},
		{"traffic: only the host and its jails reach a port on the gateway", (*jailFixture).privatePort},
		{"traffic: only its probes reach a jail in quarantine", (*jailFixture).quarantined},
		{"jail: it sees what is written to a file with a source", (*jailFixture).sharedFile},
		{"jail: a command that runs apart outlasts a start", (*jailFixture).execApart},
		{"jail: its CPU time, memory and disk are measured", (*jailFixture).measured},
		{"jail: narrow listings agree with the complete ones", (*jailFixture).narrowed},
	}

	if traffic.Disconnect != nil {
		const name = "traffic: a link that its jail has broken is noticed and repaired"
		scenarios = append(scenarios, jailScenario{name, (*jailFixture).repairLink})
	}

	return scenarios
}

// A fetcher returns the answer of a TCP server, or "".
type fetcher func(address string, port int) string

const (
	publishedPort = 18080
	answerTimeout = 3 * time.Second
)

func fetchScript(address string, port int) string {
	return fmt.Sprintf("nc -w %d %s %d </dev/null", int(answerTimeout.Seconds()), address, port)
}

func fromHost(address string, port int) string {
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(address, fmt.Sprint(port)), answerTimeout)
	if err != nil {
		return ""
	}
	defer conn.Close() //nolint:errcheck // nothing was written

	_ = conn.SetDeadline(time.Now().Add(answerTimeout))
	answer, _ := io.ReadAll(conn)

	return strings.TrimSpace(string(answer))
}

func (f *jailFixture) fromJail(name string) fetcher {
	return func(address string, port int) string { return f.script(name, fetchScript(address, port)) }
}

func (f *jailFixture) fromNeighbour() fetcher {
	return fetcherOf(f.h.Traffic.Neighbour(f.T))
}

// fetcherOf returns the fetcher of a machine that runs scripts.
func fetcherOf(run func(script string) string) fetcher {
	return func(address string, port int) string { return strings.TrimSpace(run(fetchScript(address, port))) }
}

// script runs a script as root of a jail, and returns its output whatever its exit status.
func (f *jailFixture) script(name, script string) string {
	f.Helper()

	var out bytes.Buffer
	shell := driver.Command{Argv: []string{"/bin/sh", "-c", script}}

	_, err := f.d.Jails.Exec(f.Context(), name, shell, command.Streams{Out: &out, Err: io.Discard})
	f.do(err)

	return strings.TrimSpace(out.String())
}

// admit adds a jail of no application to the policy.
func (f *jailFixture) admit(l driver.Link) {
	f.Helper()
	f.do(f.d.Isolate(f.Context(), func(p *isolation.Policy) { p.SetJail(l.Jail, isolation.Jail{Address: l.Address}) }))
}

// server creates a jail on a link that answers with its name.
func (f *jailFixture) server(l driver.Link) {
	f.Helper()
	f.jail(l.Jail)
	f.bridge()
	f.admit(l)

	f.do(f.d.Network.Attach(f.Context(), l))
	f.do(f.d.Jails.Start(f.Context(), l.Jail, driver.Command{Argv: []string{"/bin/sh", "-c", f.h.Traffic.Serve}}))
	f.reaches("the host", fromHost, l.Address.Addr().String(), 80, l.Jail)
}

func (f *jailFixture) publish(l driver.Link) {
	f.Helper()
	f.do(f.d.Network.Publish(f.Context(), l, []apijail.Port{{ContainerPort: 80, HostPort: publishedPort}}))
}

// reaches asks until there is an answer, because a server may be between two connections. The first
// answer must be the right one.
func (f *jailFixture) reaches(who string, ask fetcher, address string, port int, want string) {
	f.Helper()

	var got string
	_ = wait.Poll{Interval: 100 * time.Millisecond, Timeout: 30 * time.Second}.Until(f.Context(), func() (bool, error) {
		got = ask(address, port)
		return got != "", nil
	})

	if got != want {
		f.Errorf("%s asked %s:%d and got %q, want %q", who, address, port, got, want)
	}
}

func (f *jailFixture) cannotReach(who string, ask fetcher, address string, port int) {
	f.Helper()

	if got := ask(address, port); got != "" {
		f.Errorf("%s asked %s:%d and got %q, want no answer", who, address, port, got)
	}
}

func secondLink() driver.Link {
	return link("kl000000000002", "kb", "10.99.1.6/24", "10.99.1.1/24")
}

func (f *jailFixture) reachPublishedPort() {
	neighbour := f.fromNeighbour()
	f.server(firstLink())
	f.server(secondLink())
	f.publish(firstLink())

	f.reaches("a neighbour", neighbour, HostAddress, publishedPort, "ka")
	f.reaches("another jail", f.fromJail("kb"), HostAddress, publishedPort, "ka")
	f.reaches("the jail itself", f.fromJail("ka"), HostAddress, publishedPort, "ka")
	f.reaches("the host", fromHost, HostAddress, publishedPort, "ka")
	f.reaches("another jail", f.fromJail("kb"), "10.99.1.5", 80, "ka")

	f.do(f.d.Network.Publish(f.Context(), firstLink(), nil))
	f.cannotReach("a neighbour", neighbour, HostAddress, publishedPort)
}

func (f *jailFixture) quarantined() {
	const address = "10.99.1.5"

	ctx := f.Context()
	isolated := firstLink()

	f.do(f.d.Quarantine.Lift(ctx, isolated))

	f.server(secondLink())
	f.jail(isolated.Jail)
	f.admit(isolated)
	f.do(f.d.Network.Attach(ctx, isolated))
	f.do(f.d.Quarantine.Impose(ctx, isolated))
	f.do(f.d.Quarantine.Impose(ctx, isolated))
	f.do(f.d.Jails.Start(ctx, isolated.Jail, driver.Command{Argv: []string{"/bin/sh", "-c", f.h.Traffic.Serve}}))

	f.reaches("the jail itself", f.fromJail("ka"), "127.0.0.1", 80, "ka")
	f.cannotReach("the host", fromHost, address, 80)
	f.cannotReach("another jail", f.fromJail("kb"), address, 80)

	if dial := f.d.Quarantine.Dialer(isolated); dial != nil {
		conn, err := dial(ctx, "tcp", address+":80")
		f.do(err)
		f.do(conn.Close())

		f.reaches("the jail", f.fromJail("ka"), "10.99.1.6", 80, "kb")
	}

	f.do(f.d.Quarantine.Lift(ctx, isolated))
	f.reaches("the host", fromHost, address, 80, "ka")
	f.reaches("another jail", f.fromJail("kb"), address, 80, "ka")
}

func (f *jailFixture) obeyFirewall() {
	neighbour := f.fromNeighbour()
	f.server(firstLink())
	f.publish(firstLink())
	f.reaches("a neighbour", neighbour, HostAddress, publishedPort, "ka")

	f.h.Traffic.BlockNeighbour(f.T)

	f.reaches("the host", fromHost, "10.99.1.5", 80, "ka")
	f.cannotReach("a blocked neighbour", neighbour, HostAddress, publishedPort)
}

func (f *jailFixture) keepAddress() {
	bystander := link("kl000000000003", "ka-b", "10.99.1.7/24", "10.99.1.1/24")
	victim := firstLink()

	neighbour := f.fromNeighbour()
	f.server(victim)
	f.server(secondLink())
	f.server(bystander)
	f.publish(victim)

	check := func() {
		f.Helper()
		f.reaches("the host", fromHost, "10.99.1.5", 80, "ka")
		f.reaches("a third jail", f.fromJail("ka-b"), "10.99.1.5", 80, "ka")
		f.reaches("a neighbour", neighbour, HostAddress, publishedPort, "ka")
	}

	check() // which fills the caches that the attacker wants to change

	// First only the address, then the MAC too, then the gateway.
	gateway := driver.Link{Address: victim.Gateway, MACs: secondLink().MACs}
	addressOnly := driver.Link{Address: victim.Address, MACs: secondLink().MACs}

	for _, target := range []driver.Link{addressOnly, victim, gateway} {
		f.script("kb", f.h.Traffic.Impersonate(secondLink(), target))
		check()
	}
}

func (f *jailFixture) repairLink() {
	l := firstLink()
	f.server(l)

	for _, script := range f.h.Traffic.Disconnect(l) {
		f.script("ka", script)

		err := wait.Poll{
			Interval: 100 * time.Millisecond,
			Timeout:  time.Minute,
		}.Until(f.Context(), func() (bool, error) {
			return f.net().Links[l.Name].Fault != "", nil
		})
		if err != nil {
			f.Errorf("after %q the link is still listed as working", script)
		}

		f.do(f.d.Network.Attach(f.Context(), l))
		f.hasLink(l)
		f.reaches("the host", fromHost, "10.99.1.5", 80, "ka")
	}
}

func (f *jailFixture) besideListener() {
	f.h.Traffic.Neighbour(f.T)

	tests := []struct {
		listener  string
		hostIP    string
		available bool
	}{
		{listener: "", hostIP: ""},
		{listener: "0.0.0.0", hostIP: ""},
		{listener: "0.0.0.0", hostIP: HostAddress},
		{listener: HostAddress, hostIP: ""},
		{listener: HostAddress, hostIP: HostAddress},
		{listener: "127.0.0.1", hostIP: HostAddress, available: true},
	}

	for _, protocol := range []string{"TCP", "UDP"} {
		for _, tt := range tests {
			port := apijail.Port{HostIP: tt.hostIP, HostPort: publishedPort, Protocol: protocol}
			f.do(driver.CheckPort(port))

			listener := f.listen(port.Network(), tt.listener)
			err := driver.CheckPort(port)
			f.do(listener.Close())

			if (err == nil) != tt.available {
				f.Errorf("%s port %q beside a listener on %q: got %v", protocol, tt.hostIP, tt.listener, err)
			}
		}
	}
}

// listen opens publishedPort on the host. The empty address includes IPv6.
func (f *jailFixture) listen(network, address string) (listener io.Closer) {
	f.Helper()

	if _, err := netip.ParseAddr(address); err == nil {
		network += "4"
	}

	var config net.ListenConfig
	var err error

	ctx := f.Context()
	target := net.JoinHostPort(address, fmt.Sprint(publishedPort))

	if strings.HasPrefix(network, "udp") {
		listener, err = config.ListenPacket(ctx, network, target)
	} else {
		listener, err = config.Listen(ctx, network, target)
	}

	f.do(err)

	return listener
}
