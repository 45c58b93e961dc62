package heartbeat

import (
	"net/netip"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
)

// MaxDeltaBytes limits the total size of the deltas that are merged into a node's report. After that, the node must
// send its whole report again. This keeps a node from growing its report without limit.
const MaxDeltaBytes = 1 << 20

// A mailbox passes one node's heartbeats from the Hub to the Monitor, and its assignments back, so that heartbeats
// never wait for scheduling.
type mailbox struct {
	mu sync.Mutex

	// Written by the Hub.
	address        netip.AddrPort
	last           clusterapi.Heartbeat // the last heartbeat, with its report made complete
	deltaBytes     int                  // the size of the deltas merged since the last complete report
	unread         bool
	awaitsApproval bool
	sent           *clusterapi.Assignments

	// Written by the Monitor. The Hub also clears dead, and counts the heartbeats of a duplicate.
	dead      bool
	duplicate duplicate
	outgoing  delivery
}

// A delivery holds the data for the heartbeat responses to one node, chiefly the workloads that are assigned to the
// node.
type delivery struct {
	approved    clusterapi.Position // see state.NodeRecord
	assignments *clusterapi.Assignments
	capability  int // the agent's capability version when the assignments were prepared
}

// presence returns the node's known address, and whether the node is dead. The caller must not hold m.mu.
func (m *mailbox) presence() (address netip.AddrPort, dead bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.address, m.dead
}

func (m *mailbox) deposit(beat clusterapi.Heartbeat) {
	m.address = beat.Address
	m.last = beat
	m.unread = true
	m.dead = false
}

// completeReport returns the node's complete report. A heartbeat may carry the whole report, a delta, or nothing if the
// report is unchanged. completeReport returns nil if the node must send its whole report again.
func (m *mailbox) completeReport(beat clusterapi.Heartbeat) *clusterapi.Report {
	if beat.Report == nil {
		if beat.ReportHash != m.last.ReportHash {
			return nil
		}

		return m.last.Report
	}

	if beat.Report.Delta == nil {
		m.deltaBytes = 0
		return beat.Report
	}

	haveBase := m.last.Report != nil && beat.ReportBase == m.last.ReportHash
	if !haveBase || m.deltaBytes >= MaxDeltaBytes {
		return nil
	}

	m.deltaBytes += len(encode(beat.Report))

	return beat.Report.Merge(m.last.Report)
}

// assignmentsFor returns the list of assigned workloads to send in response to a node's heartbeat,
// or nil if there is nothing to send. If the node has received the previous response, the result
// holds only the changes.
func (m *mailbox) assignmentsFor(beat clusterapi.Heartbeat) *clusterapi.Assignments {
	// The agent was downgraded, and may not understand these assignments. The Monitor prepares new ones once it sees
	// this heartbeat.
	if beat.Capability < m.outgoing.capability {
		return nil
	}

	current := m.outgoing.assignments
	previous := m.sent
	m.sent = current

	switch {
	case current == nil || current.Position == beat.Assignments:
		return nil
	case previous != nil && previous.Position == beat.Assignments:
		return current.Since(previous)
	default:
		return current
	}
}
