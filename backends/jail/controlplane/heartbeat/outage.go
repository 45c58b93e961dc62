package heartbeat

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// An outage is a time in which many nodes are unreachable. The likely cause is then the control plane or
// its network, and moving their jails would crowd the few nodes that it still hears.
type outage struct {
	ongoing bool
	began   time.Duration

	// until is when jails may move again. Nodes return one by one, so it outlasts the outage.
	until     time.Duration
	announced bool
}

// Frozen reports whether jails must stay where they are, because many nodes are unreachable.
func (m *Monitor) Frozen() bool { return m.state.Now < m.outage.until }

// Isolated reports whether many nodes have been unreachable for so long that another control plane
// should try to reach them.
func (m *Monitor) Isolated() bool {
	return m.outage.ongoing && m.state.Now-m.outage.began >= m.hub.timing.NodeTimeout
}

// watchForOutage looks for at least two unreachable nodes that are more than a third of the cluster.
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

		// Nodes that became unreachable together time out seconds apart, so the first must see the others coming.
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

	if frozen := m.Frozen(); frozen != m.outage.announced {
		m.outage.announced = frozen
		m.announceOutage(unreachable, total)
	}
}

func (m *Monitor) announceOutage(unreachable, total int) {
	if m.Frozen() {
		m.state.Events.Record("cluster", clusterapi.MovesSuspended,
			"%d of %d nodes are unreachable: nothing moves until they return, or have been dead for %s",
			unreachable, total, m.hub.timing.OutageTimeout)
	} else {
		m.state.Events.Record("cluster", clusterapi.MovesResumed, "the unreachable nodes have returned, or count as lost")
	}

	for _, service := range m.state.Services {
		service.Settled = false
		service.Progress = m.state.Now
	}
}

// isGone reports whether a node no longer counts as part of the cluster. A time far in the future
// was stored with a wrong clock, and must not suspend moves until then.
func (m *Monitor) isGone(node *state.Node, clock time.Time) bool {
	if node.Fenced() {
		return true
	}

	return !node.UnreachableSince.IsZero() && clock.Sub(node.UnreachableSince).Abs() >= m.hub.timing.OutageTimeout
}
