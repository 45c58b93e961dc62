package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/report"
)

// GuardNetwork must be called before the Manager runs. After a boot, jails would otherwise send the cluster's
// traffic to the default route, in the clear, until the tunnel is there.
func (m *Member) GuardNetwork(ctx context.Context) error {
	if network := m.current().Network; network.Encrypted {
		return m.guard(ctx, network)
	}

	return nil
}

func (m *Member) guard(ctx context.Context, network clusterapi.Network) error {
	switch {
	case m.RequireTunnel == nil:
		return nil
	case network.Encrypted:
		return m.RequireTunnel(ctx, []netip.Prefix{network.ClusterCIDR, network.ServiceCIDR})
	default:
		return m.RequireTunnel(ctx, nil)
	}
}

// routes returns the ways to the other nodes: either gateways or a mesh.
func (m *Member) routes(network clusterapi.Network) (map[netip.Prefix]netip.Addr, *driver.Mesh) {
	peers := maps.Clone(network.Routes)
	delete(peers, m.Subnet)

	if network.Encrypted && !m.runs("memory") {
		if m.mayBeClone(network) {
			peers = nil
		}

		return nil, &driver.Mesh{Address: m.Address.Addr(), PrivateKey: m.TunnelKey, Peers: peers}
	}

	gateways := make(map[netip.Prefix]netip.Addr, len(peers))
	for subnet, route := range peers {
		gateways[subnet] = route.Address
	}

	return gateways, nil
}

// mayBeClone reports whether another host may have this node's key. Peers follow whichever has spoken last, so a
// node at a new address waits until the control plane has accepted that, unless it cannot ask.
func (m *Member) mayBeClone(network clusterapi.Network) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	own := network.Routes[m.Subnet]
	hasMoved := own.IsValid() && own.Address != m.Address.Addr()

	return hasMoved && (m.refused || !m.unreachable)
}

// noteAnswer takes the result of a heartbeat.
func (m *Member) noteAnswer(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.unreachable = m.unreachable || errors.As(err, new(*report.ExitError))
	m.refused = m.refused || jailapi.ReasonOf(err) == jailapi.Conflict
}

// checkOwnRoute fails if what the other nodes are told does not lead here.
func (m *Member) checkOwnRoute(network clusterapi.Network) error {
	if key := network.Routes[m.Subnet].Key; key != "" && key != m.TunnelKey.Public() {
		return fmt.Errorf("the node's WireGuard key is not the one that it joined with: "+
			"delete cluster-credentials.json, and join with a token from keel cluster token --node %s", m.Name)
	}

	if m.runs("linux") && LacksAddress(m.Address.Addr()) {
		return fmt.Errorf("the host no longer has the address %s: correct or remove advertise-addr, and restart the agent",
			m.Address.Addr())
	}

	return nil
}

// LacksAddress reports whether an address is known not to be one of this host.
func LacksAddress(address netip.Addr) bool {
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: address.AsSlice()})
	if err == nil {
		_ = socket.Close()
	}

	failure, ok := errors.AsType[*os.SyscallError](err)

	return ok && failure.Syscall == "bind"
}

func (m *Member) checkPaths(ctx context.Context) {
	if m.runs("linux") {
		m.paths.Run(ctx, func() clusterapi.Network { return m.current().Network })
	}
}
