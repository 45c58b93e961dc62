package memory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// A simulated host runs the real service proxy and DNS resolver. They listen on loopback ports instead of virtual IPs.
// Each replica is a stand-in that waits for the client to close its sending side, and then replies with its own
// address.

func (n network) configureCluster(ctx context.Context, c driver.Cluster, addresses []netip.Prefix) error {
	add, remove := c.AliasChanges(addresses)
	return n.m.change(ctx, "configure", "cluster", func(s *state) error {
		bridge, ok := s.Bridges[apijail.DefaultBridge]
		if !ok {
			return driver.ErrNotFound
		}

		bridge = slices.DeleteFunc(bridge, func(p netip.Prefix) bool { return slices.Contains(remove, p) })
		s.Cluster = c
		s.Bridges[apijail.DefaultBridge] = append(bridge, add...)

		return nil
	})
}

func (n network) cluster() driver.Cluster {
	n.m.mu.Lock()
	defer n.m.mu.Unlock()
	return n.m.state.Cluster
}

func listenLoopback() (*net.TCPListener, error) {
	return net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
}

func (n network) Listen(address netip.AddrPort) (*net.TCPListener, error) {
	if !slices.Contains(n.cluster().VIPs, address.Addr()) {
		return nil, fmt.Errorf("listen on %s: the host lacks this address", address)
	}

	l, err := listenLoopback()
	if err == nil {
		n.m.listeners.Store(address, l.Addr().String())
	}

	return l, err
}

func (n network) Dial(address netip.AddrPort) (*net.TCPConn, error) {
	c := n.cluster()
	subnet, _ := address.Addr().Prefix(c.Subnet.Bits())
	if subnet != c.Subnet && !c.Routes[subnet].IsValid() {
		return nil, fmt.Errorf("connect to %s: no route to host", address)
	}

	l, err := listenLoopback()
	if err != nil {
		return nil, err
	}
	defer l.Close() //nolint:errcheck // it serves one connection

	conn, err := net.DialTCP("tcp4", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		return nil, err
	}

	replica, err := l.Accept()
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	go func() {
		_, _ = io.Copy(io.Discard, replica)
		_, _ = fmt.Fprintln(replica, address)
		_ = replica.Close()
	}()

	return conn, nil
}

func (n network) dialVIP(ctx context.Context, protocol string, address netip.AddrPort) (net.Conn, error) {
	loopback, ok := n.m.listeners.Load(address)
	if !ok {
		return nil, fmt.Errorf("connect to %s: connection refused", address)
	}

	return new(net.Dialer).DialContext(ctx, protocol, loopback.(string))
}

// connect looks up a target of the form SERVICE:PORT, as a jail would. It then connects to the service and copies the
// response to the writer.
func (n network) connect(ctx context.Context, target string, out io.Writer) error {
	name, portText, _ := strings.Cut(target, ":")
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return fmt.Errorf("%q is not SERVICE:PORT", target)
	}

	resolver := net.Resolver{
		PreferGo: true,
		Dial: func(ctx context.Context, protocol, _ string) (net.Conn, error) {
			return n.dialVIP(ctx, protocol, netip.AddrPortFrom(clusterapi.DNSAddress(n.cluster().Services), 53))
		},
	}

	vips, err := resolver.LookupNetIP(ctx, "ip4", name+"."+clusterapi.Domain+".")
	if err != nil {
		return err
	}

	conn, err := n.dialVIP(ctx, "tcp", netip.AddrPortFrom(vips[0].Unmap(), uint16(port)))
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing was written
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	_ = conn.(*net.TCPConn).CloseWrite() // a failure shows in the response

	if size, err := io.Copy(out, conn); size > 0 {
		return err
	}

	return fmt.Errorf("service %s has no reachable replica", name)
}
