package firewall

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestOutbound_usesNoPortOfAnotherServer(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	host := newNode(lan, 1)
	shop := host.jail("shop", app("shop"))
	blog := host.jail("blog", app("blog"))

	host.publish(shop, "", 8000)
	host.publish(shop, "", 51820)
	host.update(func(c *Config) {
		c.Targets["blog"] = Target{Address: blog.prefix(), Ports: []apijail.Port{
			{ContainerPort: 5060, HostPort: 5060, Protocol: "UDP"},
			{ContainerPort: 123, HostPort: 123, Protocol: "UDP", HostIP: "127.0.0.1"},
		}}
	})

	isKept := map[string]map[uint16]bool{
		"udp": {22: false, 123: false, 8000: false, 51820: false, 40000: true, 5060: true},
		"tcp": {22: false, 8000: false, 51820: false, 40000: true, 5060: false},
	}

	server := newWitness(lan)

	for network, ports := range isKept {
		for port, want := range ports {
			if got := server.sourcePortOf(blog, network, port); (got == port) != want {
				t.Errorf("%s from port %d leaves from %d", network, port, got)
			}
		}
	}

	if !host.status().Intact {
		t.Error("the rules count as modified")
	}
}

// A witness is a server that reports the source ports of its clients.
type witness struct {
	address netip.AddrPort
	tcp     *net.TCPListener
	udp     *net.UDPConn
}

// newWitness listens until the test ends. A closed port cannot be bound again at once, because a child process of a
// parallel test holds a copy of the socket between its fork and its exec.
func newWitness(server *box) witness {
	w := witness{address: netip.AddrPortFrom(server.address, 81)}

	server.do(func() (err error) {
		w.tcp, err = net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(w.address))
		if err == nil {
			w.udp, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(w.address))
		}

		return err
	})
	server.t.Cleanup(func() { _ = errors.Join(w.tcp.Close(), w.udp.Close()) })

	return w
}

// sourcePortOf sends from a port of a jail, and returns the port that the witness sees.
func (w witness) sourcePortOf(jail *box, network string, port uint16) uint16 {
	t := jail.t
	source := netip.AddrPortFrom(jail.address, port)

	jail.do(func() error {
		dialer := net.Dialer{Timeout: timeoutFor(true), LocalAddr: net.UDPAddrFromAddrPort(source)}
		if network == "tcp" {
			dialer.LocalAddr = net.TCPAddrFromAddrPort(source)
		}

		conn, err := dialer.Dial(network, w.address.String())
		if err != nil {
			return err
		}

		_, err = conn.Write(nil)

		return errors.Join(err, conn.Close())
	})

	if network == "tcp" {
		conn, err := w.tcp.Accept()
		must.NoError(t, err)
		must.NoError(t, conn.Close())

		return conn.RemoteAddr().(*net.TCPAddr).AddrPort().Port()
	}

	must.NoError(t, w.udp.SetDeadline(time.Now().Add(timeoutFor(true))))

	_, sender, err := w.udp.ReadFromUDPAddrPort(make([]byte, 1))
	must.NoError(t, err)

	return sender.Port()
}

func TestPublishedPort_takesNoVirtualIP(t *testing.T) {
	t.Parallel()

	lan := newLAN(t)
	host := newNode(lan, 1)
	web := host.jail("web", app("shop"))
	blog := host.jail("blog", app("blog"))
	other := newNode(lan, 2)
	db := other.jail("db", app("shop"))

	host.join(other)
	other.join(host)
	host.publish(blog, "10.79.0.2", 81)
	host.update(func(c *Config) {
		target := c.Targets["81"]
		target.OnBridge = []netip.Addr{netip.MustParseAddr("10.79.0.2")}
		c.Targets["81"] = target
	})

	expect(t, "published", open(web, db).at("10.79.0.2:80"), closed(web, blog).at("10.79.0.2:81"))
}

// A packet that has met no table before routing may find one after it.
func TestReload_passesNoPacketThatIsUnderWay(t *testing.T) {
	host := newNode(newLAN(t), 1)
	db := host.jail("db", app("shop"))
	blog := host.jail("blog", app("blog"))

	conn, err := closed(blog, db).dial("udp4")
	must.NoError(t, err)

	var flood sync.WaitGroup

	flood.Go(func() {
		for {
			if _, err := conn.Write([]byte("attack")); errors.Is(err, net.ErrClosed) {
				return
			}
		}
	})

	for range 30 {
		host.nft("flush ruleset")
		host.update(func(*Config) {})
	}

	must.NoError(t, conn.Close())
	flood.Wait()
	expect(t, "afterwards", open(host.box, db))

	if _, received := db.datagrams.Load("attack"); received {
		t.Error("a datagram has reached another application")
	}
}

// Another version of Keel has other rules. Replacing the whole table would refuse connections for a moment.
func TestUpdate_rewritesOnlyTheChainThatDiffers(t *testing.T) {
	t.Parallel()

	host := newNode(newLAN(t), 1)
	db := host.jail("db", app("shop"))
	web := host.jail("web", app("shop"))
	blog := host.jail("blog", app("blog"))

	list := func() string {
		return host.run("", "chroot", parts.Dir("jails-root"), "/usr/sbin/nft", "--handle", "list table ip "+TableName)
	}

	// The first line has the handle, which is new for each table.
	before, _, _ := strings.Cut(list(), "\n")

	host.nft("insert rule ip " + TableName + " prerouting ip saddr 198.51.100.7 accept")
	host.update(func(*Config) {})

	if after := list(); !strings.HasPrefix(after, before+"\n") || strings.Contains(after, "198.51.100.7") {
		t.Errorf("the table began with %q, and is now:\n%s", before, after)
	}

	expect(t, "afterwards", open(web, db), closed(blog, db))
}
