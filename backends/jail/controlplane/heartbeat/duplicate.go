package heartbeat

import (
	"net/netip"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

const (
	// minClaims is how many heartbeats in a row a new address must send before it replaces the address of a dead node.
	// If the original host was only partitioned from the control plane, this gives it time to report first. An agent
	// that is refused retries every second.
	minClaims = 10
	// maxOverlaps is how often the old address may send a heartbeat after the new one has, before the new one is
	// treated as a clone. It allows for heartbeats that were still in flight from the old address.
	maxOverlaps = 2
)

// A duplicate tracks a host that sends a node's heartbeats from another IP address than the known one. That host is
// either the same node with a new address, or a clone of the node.
type duplicate struct {
	address  netip.Addr
	claims   int // the duplicate's heartbeats since the last one from the known address
	overlaps int // how often a heartbeat from the known address followed one from the duplicate
}

// checkSender returns an error if a heartbeat may come from a clone of the node. The caller must hold m.mu.
func (m *mailbox) checkSender(node string, sender netip.AddrPort) error {
	const remedy = "each host needs its own --node-id and state directory"

	if sender == m.address {
		m.duplicate.overlaps += min(m.duplicate.claims, 1)
		m.duplicate.claims = 0

		return nil
	}

	hasMoved := sender.Addr() != m.address.Addr()
	if hasMoved {
		m.duplicate.claim(sender.Addr())
	}

	switch {
	case hasMoved && m.duplicate.overlaps > maxOverlaps:
		return jailapi.Conflict.Errorf("this host is a clone of node %s, which was already active at %s: %s; "+
			"to replace that host, join with a token from keel cluster token --node %[1]s", node, m.address, remedy)
	case m.dead && (!hasMoved || m.duplicate.claims >= minClaims):
		return nil
	case state.SameHost(sender, m.address):
		// Only the port differs. Do not answer with Conflict, which would make the agent leave the WireGuard mesh.
		return jailapi.Unavailable.Errorf("node %s is already active at %s: a new port is accepted after node-timeout", node, m.address)
	default:
		return jailapi.Conflict.Errorf("node %s is already active at %s: %s; "+
			"a new address of the same host is accepted after node-timeout", node, m.address, remedy)
	}
}

func (d *duplicate) claim(address netip.Addr) {
	if address != d.address {
		*d = duplicate{address: address}
	}

	d.claims++
}
