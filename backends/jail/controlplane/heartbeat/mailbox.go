package heartbeat

import (
	"net/netip"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
)

// MaxDeltaBytes limits the deltas that are merged before a node must send its whole report again.
// It keeps a node from growing its report without limit.
const MaxDeltaBytes = 1 << 20

// A mailbox decouples one node's heartbeats from scheduling.
type mailbox struct {
	mu sync.Mutex

	// Written by the Hub.
	address        netip.AddrPort
	last           clusterapi.Heartbeat // with the complete report
	deltaBytes     int                  // merged since the last complete report
	unread         bool
	awaitsApproval bool
	sent           *clusterapi.Assignments

	// Written by the Monitor.
	dead      bool
	duplicate duplicate
	outgoing  delivery
}

// A delivery is what has been published for one node.
type delivery struct {
	approved    clusterapi.Position // see state.NodeRecord
	assignments *clusterapi.Assignments
	capability  int // of the agent for which the assignments were prepared
}

// presence takes the lock itself.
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

// completeReport returns nil if the node must send its whole report.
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

// assignmentsFor returns nil if there is nothing to send, and a delta if the node has received the
// previous response.
func (m *mailbox) assignmentsFor(beat clusterapi.Heartbeat) *clusterapi.Assignments {
	// The agent was downgraded. The Monitor prepares other assignments once it sees this heartbeat.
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
