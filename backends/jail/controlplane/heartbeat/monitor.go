package heartbeat

import (
	"maps"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A Monitor copies the nodes' reports from the [Hub] into the cluster's state, marks nodes without heartbeats as dead,
// and passes new assignments back to the Hub. The caller serialises its calls with all other access to the state.
type Monitor struct {
	state   *state.State
	hub     *Hub
	network publisher
	members []*member // in a reproducible order

	outage     outage
	graceUntil time.Duration
}

// A member is the Monitor's bookkeeping for one node, such as the mailbox that receives the node's heartbeats.
type member struct {
	node     *state.Node
	mailbox  *mailbox
	reported bool                // the node has sent a heartbeat in this term
	network  clusterapi.Position // the version of the network that the node uses
	staged   uint64              // the revision at which its assignments were last staged
}

// NewMonitor returns a Monitor for all nodes in the state. Scheduling is suspended at first, so that the nodes have
// time to report: see [Monitor.Waiting].
func NewMonitor(timing Timing, cluster *state.State, history state.History) *Monitor {
	hub := &Hub{
		timing:    timing,
		ranges:    cluster.Ranges,
		history:   history,
		mailboxes: map[string]*mailbox{},
	}

	hub.view.Store(&view{position: cluster.Position()})

	monitor := &Monitor{
		state:      cluster,
		hub:        hub,
		network:    newPublisher(cluster.Encrypted),
		graceUntil: timing.NodeTimeout,
		outage:     outage{announced: clusterapi.FailoverState(cluster.Events.List()).Reason == clusterapi.MovesSuspended},
	}
	for _, name := range state.SortedKeys(cluster.Nodes) {
		monitor.Add(cluster.Nodes[name])
	}

	return monitor
}

// Hub returns the Hub that answers the heartbeats. It may be called concurrently with any other method.
func (m *Monitor) Hub() *Hub { return m.hub }

// Waiting reports whether the Monitor is in a grace period, in which scheduling is suspended so that the nodes have
// time to report.
func (m *Monitor) Waiting() bool { return m.state.Now < m.graceUntil }

// Add starts to accept the heartbeats of a node.
func (m *Monitor) Add(node *state.Node) {
	box := &mailbox{address: node.Address, outgoing: delivery{approved: node.Approved}}
	node.Heard = m.state.Now
	m.members = append(m.members, &member{node: node, mailbox: box})
	m.network.routes.update(node)

	m.hub.mu.Lock()
	defer m.hub.mu.Unlock()

	m.hub.mailboxes[node.Name] = box
}

// Rejoin updates the address and the WireGuard key of an existing node that has joined again with a token.
func (m *Monitor) Rejoin(node *state.Node, address netip.AddrPort, key clusterapi.TunnelKey) {
	record := node.NodeRecord
	record.Address = address
	record.TunnelKey = key

	m.state.UpdateNode(node, record)
	m.network.routes.update(node)

	box := m.hub.mailboxes[node.Name] // only the Monitor changes this map

	box.mu.Lock()
	defer box.mu.Unlock()

	box.address = address
	box.duplicate = duplicate{}
}

// SetRevoked marks a node as revoked, which removes its route and its endpoints at once. If revoked is false, it clears
// the mark and restores the route.
func (m *Monitor) SetRevoked(node *state.Node, revoked bool) {
	if node.Revoked == revoked {
		return
	}

	node.Revoked = revoked
	m.state.SetStatus(node, clusterapi.Dead)
	m.noteUnreachable(node)
	m.network.routes.update(node)
}

func (m *Monitor) noteUnreachable(node *state.Node) {
	if node.UnreachableSince.IsZero() {
		record := node.NodeRecord
		record.UnreachableSince = m.state.Clock().UTC()
		m.state.UpdateNode(node, record)
	}
}

// Remove stops accepting the heartbeats of a dead node. It undoes [Monitor.Add].
func (m *Monitor) Remove(node *state.Node) {
	m.members = slices.DeleteFunc(m.members, func(other *member) bool { return other.node == node })

	m.hub.mu.Lock()
	defer m.hub.mu.Unlock()

	delete(m.hub.mailboxes, node.Name)
}

// Observe advances the time, reads the heartbeats that have arrived, and detects dead nodes.
func (m *Monitor) Observe(elapsed time.Duration) {
	m.state.Now += elapsed

	survey := state.NodeSummary{OldestNetwork: math.MaxUint64}
	term := m.state.Position().Term

	var count nodeCounts
	for _, member := range m.members {
		unreachable := !member.reported
		m.collect(member)

		if unreachable && member.reported {
			count.arrived++
		}

		if member.node.Fenced() && member.node.Status != clusterapi.AwaitingApproval {
			continue
		}

		switch node := member.node; node.Status {
		case clusterapi.Alive:
			count.alive++
			survey.OldestNetwork = min(survey.OldestNetwork, member.networkRevision(term))

			if len(node.Report.Errors)+len(node.Report.BrokenPaths) > 0 {
				survey.Troubled = append(survey.Troubled, node)
			}
		case clusterapi.AwaitingApproval:
			survey.AwaitingApproval = append(survey.AwaitingApproval, node)
		default:
			count.missing++
		}
	}

	m.state.NodeSummary = survey
	m.adjustGracePeriod(count)
	m.watchForOutage()
}

// networkRevision returns the version number of the routes and service endpoints that the node
// uses. It returns 0 unless the node got them during term, the given period of leadership.
func (m *member) networkRevision(term string) uint64 {
	if m.network.Term != term {
		return 0
	}

	return m.network.Revision
}

// nodeCounts counts the nodes by whether they have sent heartbeats. The control plane uses the
// counts to decide whether to wait for more nodes before it schedules jails.
type nodeCounts struct {
	alive   int
	missing int // dead, or not heard from yet
	arrived int // reported just now, for the first time in this term
}

func (m *Monitor) adjustGracePeriod(count nodeCounts) {
	timeout := m.hub.timing.NodeTimeout

	switch {
	case count.missing == 0:
		m.graceUntil = 0
	case count.alive == 0:
		// The control plane may be cut off from all nodes. Keep waiting, or the first node to return would be assigned
		// every jail.
		m.graceUntil = m.state.Now + timeout
	case count.arrived == 0 || !m.Waiting():
		// Leave the grace period as it is. Only a new arrival extends it, and only while it is still running.
	case count.alive > count.missing:
		// Most nodes can reach the control plane, and the election has already used part of the timeout, so a shorter
		// wait is enough.
		m.graceUntil = m.state.Now + timeout*3/5
	default:
		m.graceUntil = m.state.Now + timeout
	}
}

// collect updates a node from the heartbeat in its mailbox, or marks the node as dead if its heartbeat is overdue.
func (m *Monitor) collect(member *member) {
	node := member.node
	beat, unread, status := m.readMailbox(member)

	if unread && !node.Revoked {
		node.Seen = beat.Store
	}

	changed := status != node.Status
	if changed {
		m.changeStatus(node, status)
	}

	maps.DeleteFunc(node.Failures, func(_ state.Workload, at time.Duration) bool {
		return m.state.Now-at >= failureMemory
	})

	if !unread || node.Revoked {
		return
	}

	if !member.reported {
		node.FirstSubnets = beat.Subnets
	}

	member.reported = true
	node.Heard = m.state.Now
	member.network = beat.Network

	if beat.Report != node.Report || changed {
		m.state.SetReport(node, beat.Report)
	}

	// The capability is part of the record, so a change causes a write. The assignments for the upgraded or downgraded
	// agent then have a new position, without which they would not be sent.
	record := node.NodeRecord
	record.Address = beat.Address
	record.Hostname = document.Cut(beat.Report.Hostname, 255)
	record.NoTunnel = document.Cut(beat.Report.NoTunnel, 255)
	record.Capability = beat.Capability
	record.UnreachableSince = time.Time{}
	record.Restored = record.Restored && !node.Alive()

	if m.state.UpdateNode(node, record) {
		m.network.routes.update(node)
	}

	if node.Lost && status == clusterapi.Dead {
		m.readmit(member)
	}
}

// failureMemory is how long a node is avoided after it could not start a jail.
const failureMemory = 5 * time.Minute

// changeStatus sets a node's status and records an event. There is no event if a new leader merely finds the node in
// the status that it had under the previous leader.
func (m *Monitor) changeStatus(node *state.Node, status string) {
	object := "node/" + node.Name
	wasUnreachable := !node.UnreachableSince.IsZero()

	m.state.SetStatus(node, status)

	switch {
	case node.Fenced() && status != clusterapi.AwaitingApproval:
	case status == clusterapi.Dead && !wasUnreachable:
		elapsed := (m.state.Now - node.Heard).Round(time.Second)
		m.state.Events.Record(object, clusterapi.NodeDead, "no heartbeat for %s; its jails may still run", elapsed)
		m.noteUnreachable(node)
	case status == clusterapi.AwaitingApproval:
		m.state.Events.Record(object, clusterapi.NodeAwaitingApproval, "%s", ApprovalMessage(node.Name, node.Seen, m.state.Position()))
	case status == clusterapi.Alive && wasUnreachable:
		m.state.Events.Record(object, clusterapi.NodeAlive, "the node sends heartbeats again")
	}
}

// readMailbox returns the last heartbeat, whether it is new, and the status that the node now has.
func (m *Monitor) readMailbox(member *member) (beat clusterapi.Heartbeat, unread bool, status string) {
	box := member.mailbox

	box.mu.Lock()
	defer box.mu.Unlock()

	switch {
	case member.node.Revoked:
		status = clusterapi.Dead
	case box.unread && box.awaitsApproval:
		status = clusterapi.AwaitingApproval
	case box.unread && !member.node.Lost:
		status = clusterapi.Alive
	case box.unread, m.overdue(member):
		status = clusterapi.Dead
	default:
		status = member.node.Status
	}

	unread = box.unread
	box.unread = false
	box.dead = status == clusterapi.Dead

	return box.last, unread, status
}

func (m *Monitor) overdue(member *member) bool {
	missedGracePeriod := m.graceUntil > member.node.Heard && !m.Waiting()
	if member.node.Status == clusterapi.Unknown && missedGracePeriod {
		return true
	}

	return m.state.Now-member.node.Heard >= m.hub.timing.NodeTimeout
}
