package heartbeat

import (
	"net/netip"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

const (
	// minClaims gives a node that was only partitioned from the control plane time to speak first. An agent that is
	// refused tries every second.
	minClaims = 10
	// maxOverlaps allows for heartbeats that were still under way from the old address.
	maxOverlaps = 2
)

// A duplicate sends the heartbeats of a node from another IP address. It is either that node after a move, or a clone.
type duplicate struct {
	address  netip.Addr
	claims   int // its heartbeats since the last one from the known address
	overlaps int // how often the known address has spoken after it
}

// checkSender refuses a heartbeat that may come from a copy of the node. The caller holds mu.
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
		// A Conflict would make it leave the mesh.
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
