package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

// GuardNetwork keeps the cluster's traffic from leaving unencrypted. Call it before the Manager runs. After a boot,
// jails would otherwise send the cluster's traffic to the default route, in the clear, until the tunnel is there.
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

	for _, subnet := range m.current().Fenced {
		delete(peers, subnet)
	}

	if network.Encrypted && !m.runs("memory") {
		if m.checkOriginal(network) != nil {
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

// checkOriginal fails if another host may have this node's key. Peers follow whichever has spoken last, and only the
// control plane can tell a new address from a clone.
func (m *Member) checkOriginal(network clusterapi.Network) error {
	if own := network.Routes[m.Subnet]; own.IsValid() && own.Address != m.Address.Addr() {
		return fmt.Errorf("the cluster knows node %s at %s, so this host may be a clone: "+
			"it waits until the control plane has accepted %s", m.Name, own.Address, m.Address.Addr())
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	return m.refusal
}

// noteAnswer takes the result of a heartbeat. A refusal stands while the control plane is away.
func (m *Member) noteAnswer(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if err == nil || jailapi.ReasonOf(err) == jailapi.Conflict {
		m.refusal = err
	}
}

// applyFencing drops the routes to some nodes until the next network arrives, and changes nothing else.
func (m *Member) applyFencing(fenced []netip.Prefix) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, subnet := range fenced {
		if !slices.Contains(m.state.Fenced, subnet) {
			m.state.Fenced = append(m.state.Fenced, subnet)
			m.unsaved = true
			m.wakeSave.Notify()
			m.wakeNetwork.Notify()
		}
	}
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

	if network.Encrypted {
		return m.checkOriginal(network)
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
	if m.runs("linux") || m.runs("freebsd") {
		m.paths.Run(ctx, func() clusterapi.Network { return m.current().Network })
	}
}
