package scheduler

import (
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
)

// A mailbox decouples a node's heartbeats from scheduling. Heartbeat leaves the node's state in
// it for the next Tick, and responds with what was last published.
type mailbox struct {
	mu sync.Mutex

	address      netip.AddrPort
	last         clusterapi.Heartbeat // with the complete report
	deltaBytes   int                  // merged since the last complete report
	unread, held bool

	dead              bool
	accepted          clusterapi.Position
	assignments, sent *clusterapi.Assignments
}

// A view is the published state that all nodes share. It is immutable.
type view struct {
	position clusterapi.Position
	network  *networkFeed // nil while scheduling is suspended
}

// maxDeltaBytes keeps a node from growing its report without limit.
const maxDeltaBytes = 1 << 20

// maxHeartbeatRate, per second, bounds the CPU time that a large cluster needs.
const maxHeartbeatRate = 2500

// interval returns the time between heartbeats. At least three fit into the node timeout.
func (c Config) interval(nodes int) time.Duration {
	return max(c.HeartbeatInterval, min(time.Duration(nodes)*time.Second/maxHeartbeatRate, c.NodeTimeout/3))
}

// Pause returns the minimum time between extra Ticks. With more of them, a node would miss too many
// versions of the network between two heartbeats to get a delta. It needs no serialisation.
func (c *Cluster) Pause() time.Duration {
	c.membersMu.RLock()
	defer c.membersMu.RUnlock()
	return 2 * c.config.interval(len(c.nodes)) / maxNetworkVersions
}

// A Response is an update whose network section was encoded once for all nodes.
type Response struct {
	clusterapi.Update
	network func() []byte
}

// JSON returns the encoded update in parts, which the caller must not modify.
func (r Response) JSON() [][]byte {
	r.Network = nil
	head := encode(r.Update)
	if r.network == nil {
		return [][]byte{head}
	}
	return [][]byte{append(head[:len(head)-1], `,"network":`...), r.network(), []byte("}")}
}

// Heartbeat records a node's state and returns what it lacks. It may be called concurrently with
// any method, and only reveals durable state.
func (c *Cluster) Heartbeat(name string, h clusterapi.Heartbeat) (Response, error) {
	c.membersMu.RLock()
	r := Response{Update: clusterapi.Update{Interval: c.config.interval(len(c.nodes))}}
	n := c.nodes[name]
	c.membersMu.RUnlock()
	if n == nil {
		return r, notFound("node", name)
	}
	m := n.mailbox
	m.mu.Lock()
	defer m.mu.Unlock()
	if h.Address != m.address && !m.dead {
		return r, conflict("node %s is already active at %s: each host needs its own --node-id and state directory", name, m.address)
	}
	if err := c.checkAddress(h.Address); err != nil {
		return r, err
	}
	if h.Report = m.completeReport(h); h.Report == nil {
		r.NeedReport = true
		return r, nil
	}
	v := c.view.Load()
	m.address, m.last, m.unread, m.dead = h.Address, h, true, false
	if m.held = !c.knows(v.position, h.Store) && h.Store != m.accepted; m.held {
		return r, Errorf(http.StatusServiceUnavailable, "%s", heldMessage(name))
	}
	r.Assignments = m.assignmentsSince(h.Assignments)
	if v.network != nil && h.Network != v.network.position {
		s := v.network.since(h.NetworkHash)
		r.Network, r.network = s.Network, s.json
	}
	if r.Assignments != nil || r.Network != nil {
		r.Store = v.position
	}
	return r, nil
}

// completeReport returns nil if the node must send its whole report.
func (m *mailbox) completeReport(h clusterapi.Heartbeat) *clusterapi.Report {
	switch {
	case h.Report == nil:
		if h.ReportHash == m.last.ReportHash {
			return m.last.Report
		}
	case h.Report.Delta == nil:
		m.deltaBytes = 0
		return h.Report
	case m.last.Report != nil && h.ReportBase == m.last.ReportHash && m.deltaBytes < maxDeltaBytes:
		m.deltaBytes += len(encode(h.Report))
		return h.Report.Merge(m.last.Report)
	}
	return nil
}

// assignmentsSince returns a delta if the node has received the previous response.
func (m *mailbox) assignmentsSince(have clusterapi.Position) *clusterapi.Assignments {
	previous := m.sent
	m.sent = m.assignments
	switch {
	case m.assignments == nil || m.assignments.Position == have:
		return nil
	case previous != nil && previous.Position == have:
		return m.assignments.Since(previous)
	}
	return m.assignments
}

// collect updates a node from its mailbox, or declares it dead.
func (c *Cluster) collect(n *node) {
	m, status := n.mailbox, n.status
	m.mu.Lock()
	h := m.last
	switch {
	case m.unread && m.held:
		status, n.lastSeen = clusterapi.Held, c.now
	case m.unread:
		status, n.lastSeen = clusterapi.Alive, c.now
	case c.overdue(n):
		status = clusterapi.Dead
	}
	m.unread, m.dead = false, status == clusterapi.Dead
	m.mu.Unlock()

	if status != n.status {
		n.status = status
		c.routes.update(n)
		c.nodeChanged(n)
	}
	if h.Report != n.last.Report {
		c.setReport(n, h.Report)
	}
	if n.last = h; h.Report != nil && h.Address != n.Address {
		n.Address = h.Address
		c.routes.update(n)
		c.write("node/"+n.Name, n)
	}
}

func (c *Cluster) overdue(n *node) bool {
	if n.status == clusterapi.Unknown && c.graceUntil > n.lastSeen && !c.waiting() {
		return true // the grace period is over
	}
	return c.now-n.lastSeen >= c.config.NodeTimeout
}

// Stage captures what nodes need to know. Call publish once all queued writes are durable, and
// before the next Stage.
func (c *Cluster) Stage() (publish func()) {
	v := &view{position: c.position}
	if !c.waiting() {
		v.network = c.feed
	}
	type delivery struct {
		to          *mailbox
		accepted    clusterapi.Position
		assignments *clusterapi.Assignments
	}
	var deliveries []delivery
	for _, n := range c.joined {
		if n.staged == 0 || n.changed > n.staged {
			n.staged = c.Revision()
			deliveries = append(deliveries, delivery{n.mailbox, n.Accepted, c.assignments(n)})
		}
	}
	return func() {
		c.view.Store(v) // first, so that the position of the new assignments is known
		for _, d := range deliveries {
			d.to.mu.Lock()
			d.to.accepted, d.to.assignments = d.accepted, d.assignments
			d.to.mu.Unlock()
		}
	}
}

func (c *Cluster) assignments(n *node) *clusterapi.Assignments {
	a := &clusterapi.Assignments{Position: c.position, Jails: make(map[string]clusterapi.Assignment, len(n.jails))}
	a.Ingresses = n.ingressAssignments()
	for name, p := range n.jails {
		if !p.Deleting {
			a.Jails[name] = c.assignment(p)
		}
	}
	return a
}
