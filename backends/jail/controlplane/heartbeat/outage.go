package heartbeat

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// An outage is a period in which many nodes are unreachable. The likely cause is then the control plane or its network,
// and not the nodes. Moving their jails would overload the few nodes that the control plane still hears.
type outage struct {
	ongoing bool
	began   time.Duration

	// until is when jails may move again. It is later than the end of the outage, because the nodes return one by one.
	until time.Duration

	// announced is true if the events, which outlive a leader, say that moves are suspended.
	announced bool
}

// Frozen reports whether jails must stay where they are, because many nodes are unreachable.
func (m *Monitor) Frozen() bool { return m.state.Now < m.outage.until }

// Isolated reports whether many nodes have been unreachable for so long that another control plane
// should try to reach them.
func (m *Monitor) Isolated() bool {
	return m.outage.ongoing && m.state.Now-m.outage.began >= m.hub.timing.NodeTimeout
}

// watchForOutage detects when an outage begins and ends. There is an outage while at least two nodes, and more than a
// third of all nodes, are unreachable.
func (m *Monitor) watchForOutage() {
	timing := m.hub.timing
	now := m.state.Now
	clock := m.state.Clock()

	var total, unreachable int
	for _, member := range m.members {
		node := member.node
		if m.isGone(node, clock) {
			continue
		}

		total++
		m.state.NodeSummary.Unreachable = m.state.NodeSummary.Unreachable || node.Status == clusterapi.Dead

		// Count a node after half the timeout already. Nodes that became unreachable together time out seconds apart,
		// and the outage must be detected before the jails of the first one are moved.
		if node.Status == clusterapi.Dead || now-node.Heard > timing.NodeTimeout/2 {
			unreachable++
		}
	}

	ongoing := unreachable >= 2 && 3*unreachable > total
	if ongoing && !m.outage.ongoing {
		m.outage.began = now
	}

	if ongoing {
		m.outage.until = now + timing.NodeTimeout
	}

	m.outage.ongoing = ongoing

	// A new leader cannot tell that its predecessor's outage is over until the nodes have had time to report.
	if frozen := m.Frozen(); frozen != m.outage.announced && (frozen || !m.Waiting()) {
		m.outage.announced = frozen
		m.announceOutage(unreachable, total)
	}
}

func (m *Monitor) announceOutage(unreachable, total int) {
	if m.Frozen() {
		m.state.Events.Record("cluster", clusterapi.MovesSuspended,
			"%d of %d nodes are unreachable: no jails are moved until those nodes return, or have been dead for %s",
			unreachable, total, m.hub.timing.OutageTimeout)
	} else {
		m.state.Events.Record("cluster", clusterapi.MovesResumed,
			"the unreachable nodes have returned or are no longer waited for, so jails can be moved again")
	}

	for _, service := range m.state.Services {
		service.Settled = false
		service.Progress = m.state.Now
	}
}

// isGone reports whether a node is no longer expected to respond, and so is not counted when
// looking for a mass outage. Such a node is revoked, is declared lost, or has been unreachable for
// OutageTimeout.
func (m *Monitor) isGone(node *state.Node, clock time.Time) bool {
	// An UnreachableSince far in the future counts too. It was stored with a wrong clock, and would
	// otherwise suspend rescheduling until then.
	if node.Fenced() {
		return true
	}

	return !node.UnreachableSince.IsZero() && clock.Sub(node.UnreachableSince).Abs() >= m.hub.timing.OutageTimeout
}
