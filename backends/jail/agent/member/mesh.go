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

// GuardNetwork installs the firewall rules that prevent the traffic of an encrypted cluster from leaving the host
// unencrypted. Call it before the Manager runs. After a boot, jails would otherwise send the cluster's traffic to the
// default route in plain text, until the tunnel is up.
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

// routes returns how to reach the subnets of the other nodes: a gateway for each subnet in a routed network, or a
// WireGuard mesh in an encrypted network. It leaves out the subnets of nodes that the control plane has reported as
// revoked, removed or lost (see applyFencing).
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

// checkOriginal returns an error if this host may be a clone that shares its WireGuard key with another host. WireGuard
// peers send their traffic to whichever host used the key last, so a clone must not join the mesh. Only the control
// plane can distinguish a clone from a node whose address has changed.
func (m *Member) checkOriginal(network clusterapi.Network) error {
	if own := network.Routes[m.Subnet]; own.IsValid() && own.Address != m.Address.Addr() {
		return fmt.Errorf("the cluster knows node %s at %s, so this host may be a clone: "+
			"the agent waits until the control plane has accepted the address %s", m.Name, own.Address, m.Address.Addr())
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	return m.refusal
}

// noteAnswer remembers whether the control plane refuses this node's heartbeats, given the error of
// the latest one. A Conflict error sets m.refusal, and nil clears it. Other errors, such as
// timeouts, leave it unchanged.
func (m *Member) noteAnswer(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if err == nil || jailapi.ReasonOf(err) == jailapi.Conflict {
		m.refusal = err
	}
}

// applyFencing stops routing to the given subnets, which belong to nodes that were revoked, removed
// or declared lost. They remain blocked until the control plane next sends the cluster's routes.
func (m *Member) applyFencing(fenced []netip.Prefix) {
	// This is needed after the control plane was restored from an older backup, because the node
	// then gets no regular updates.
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

// checkOwnRoute returns an error if other nodes route this node's subnet to the wrong place. That happens, for example,
// after the host's address or WireGuard key has changed.
func (m *Member) checkOwnRoute(network clusterapi.Network) error {
	if key := network.Routes[m.Subnet].Key; key != "" && key != m.TunnelKey.Public() {
		return fmt.Errorf("the node's WireGuard key is not the one that it joined with: "+
			"delete cluster-credentials.json, and join again with a token from keel cluster token --node %s", m.Name)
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

// LacksAddress reports whether the host definitely does not have an IP address, which it tests by binding a socket. It
// returns false if the test fails for another reason.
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
