// Package heartbeat receives the heartbeats of nodes, answers them, and detects dead nodes.
//
// The [Hub] answers heartbeats concurrently, from what was last published, so that nodes never wait
// for scheduling or for the store. The [Monitor] runs between scheduling passes. It moves what
// nodes have reported into the state, decides which of them are alive, and publishes assignments,
// routes and endpoints. Both directions carry deltas.
package heartbeat

import (
	"encoding/json"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// Timing says how often nodes send heartbeats, and after how long without one a node counts as dead.
type Timing struct {
	Interval    time.Duration // between the heartbeats of a node in a small cluster
	NodeTimeout time.Duration // without a heartbeat, after which a node is dead

	// OutageTimeout is how long nodes must be dead before their jails move, if many are at once.
	OutageTimeout time.Duration
}

// maxRate, in heartbeats per second, bounds the CPU time that short intervals need in a large cluster.
const maxRate = 2500

// intervalFor returns the time between heartbeats. At least three fit into the node timeout.
func (t Timing) intervalFor(nodes int) time.Duration {
	throttled := time.Duration(nodes) * time.Second / maxRate

	return max(t.Interval, min(throttled, t.NodeTimeout/3))
}

// A Hub answers the heartbeats of nodes. Its answers only contain changes that the store has committed. It is safe for
// concurrent use.
type Hub struct {
	timing  Timing
	ranges  state.Ranges
	history state.History
	view    atomic.Pointer[view]

	mu        sync.RWMutex
	mailboxes map[string]*mailbox // by node
}

// A view is the published state that all nodes share. It is immutable.
type view struct {
	position clusterapi.Position
	network  *networkFeed // nil while scheduling is suspended
	fenced   []netip.Prefix
}

// pendingApproval answers a node that has seen a position which the store lacks. A former control plane fences nobody.
func (v *view) pendingApproval(node string, seen clusterapi.Position) (*clusterapi.PendingApproval, error) {
	reason := ApprovalMessage(node, seen, v.position)

	if state.EraOf(seen) > state.EraOf(v.position) {
		return nil, jailapi.Unavailable.Errorf("%s", reason)
	}

	return &clusterapi.PendingApproval{Reason: reason, Fenced: v.fenced}, nil
}

// Pause returns the minimum time between extra scheduling passes. With more of them, a node would
// miss too many versions of the network between two heartbeats to get a delta.
func (h *Hub) Pause() time.Duration {
	h.mu.RLock()
	defer h.mu.RUnlock()

	return 2 * h.timing.intervalFor(len(h.mailboxes)) / maxNetworkVersions
}

// Receive records the heartbeat of a node, and returns what the node lacks.
func (h *Hub) Receive(node string, beat clusterapi.Heartbeat) (Response, error) {
	var response Response

	h.mu.RLock()
	box := h.mailboxes[node]
	response.Interval = h.timing.intervalFor(len(h.mailboxes))
	h.mu.RUnlock()

	if box == nil {
		return response, clusterapi.Missing("node", node)
	}

	if err := h.ranges.CheckNodeAddress(beat.Address); err != nil {
		return response, err
	}

	if err := h.checkNewAddress(box, beat.Address); err != nil {
		return response, err
	}

	box.mu.Lock()
	defer box.mu.Unlock()

	if err := box.checkSender(node, beat.Address); err != nil {
		return response, err
	}

	beat.Report = box.completeReport(beat)
	if beat.Report == nil {
		response.NeedReport = true
		return response, nil
	}

	published := h.view.Load()
	box.deposit(beat)

	box.awaitsApproval = !h.history.Includes(published.position, beat.Store) && beat.Store != box.outgoing.approved
	if box.awaitsApproval {
		var err error
		response.PendingApproval, err = published.pendingApproval(node, beat.Store)

		return response, err
	}

	response.Assignments = box.assignmentsFor(beat)

	if published.network != nil && published.network.position != beat.Network {
		changes := published.network.since(beat.NetworkHash)
		response.Network = changes.network
		response.encodedNetwork = changes.json
	}

	if response.Assignments != nil || response.Network != nil {
		response.Store = published.position
	}

	return response, nil
}

// checkNewAddress keeps a node from moving to the address of another that may be alive.
func (h *Hub) checkNewAddress(own *mailbox, address netip.AddrPort) error {
	if known, _ := own.presence(); known == address {
		return nil
	}

	h.mu.RLock()
	defer h.mu.RUnlock()

	for name, box := range h.mailboxes {
		if known, dead := box.presence(); box != own && !dead && state.SameHost(known, address) {
			return state.AddressTaken(address, name)
		}
	}

	return nil
}

// ApprovalMessage tells an operator why a node awaits approval, and what to do. seen is the node's position, and own
// the store's.
func ApprovalMessage(node string, seen, own clusterapi.Position) string {
	if state.EraOf(seen) > state.EraOf(own) {
		return "this is a former control plane, and the node follows the restored one: stop this one, and check its DNS name"
	}

	return "the store is older than this node: apply your documents again, then run keel cluster approve " + node
}

// A Response is the answer to one heartbeat. All nodes get the same network section, so that section is encoded only
// once.
type Response struct {
	clusterapi.Update

	encodedNetwork func() []byte
}

// JSON returns the encoded update in parts, which the caller must not modify.
func (r Response) JSON() [][]byte {
	r.Network = nil
	head := encode(r.Update)
	if r.encodedNetwork == nil {
		return [][]byte{head}
	}

	unclosed := head[:len(head)-1]

	return [][]byte{append(unclosed, `,"network":`...), r.encodedNetwork(), []byte("}")}
}

func encode(message any) []byte {
	data, _ := json.Marshal(message) // messages consist of plain data

	return data
}
