// Package heartbeat receives the heartbeats of nodes, answers them, and detects dead nodes.
//
// The [Hub] answers heartbeats concurrently, from what was last published, so that nodes never wait for scheduling or
// for the store. The control plane's API server calls it.
//
// The [Monitor] is called by package cluster before and after each scheduling pass. It copies the nodes' reports into
// the state, decides which nodes are alive, and publishes assignments, routes and endpoints to the Hub.
//
// Both heartbeats and responses carry only the changes, where possible.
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
	Interval    time.Duration // the time between the heartbeats of a node, in a small cluster
	NodeTimeout time.Duration // a node is dead after this long without a heartbeat

	// OutageTimeout is how long the jails of dead nodes stay in place when many nodes are unreachable at once.
	OutageTimeout time.Duration
}

// maxRate is the highest number of heartbeats per second that the whole cluster should send. It bounds the CPU time
// that a short interval would need in a large cluster.
const maxRate = 2500

// intervalFor returns the time between heartbeats in a cluster with the given number of nodes. It lengthens Interval to
// stay below maxRate, but only so far that three heartbeats still fit into NodeTimeout.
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

// A view holds the data that is the same in the heartbeat responses to all nodes, such as the routes and service
// endpoints. It is immutable.
type view struct {
	position clusterapi.Position
	network  *networkFeed // nil while scheduling is suspended
	fenced   []netip.Prefix
}

// pendingApproval returns the heartbeat response for a node that has newer data than this control
// plane, as after a restore from an old backup. The response says that an operator must approve the
// node. It is an error if seen, the last write that the node knows, comes from a control plane that
// has replaced this one.
func (v *view) pendingApproval(node string, seen clusterapi.Position) (*clusterapi.PendingApproval, error) {
	// The response lists subnets that the node must stop routing to. A replaced control plane must
	// not cut off any nodes.
	reason := ApprovalMessage(node, seen, v.position)

	if state.EraOf(seen) > state.EraOf(v.position) {
		return nil, jailapi.Unavailable.Errorf("%s", reason)
	}

	return &clusterapi.PendingApproval{Reason: reason, Fenced: v.fenced}, nil
}

// Pause returns the minimum time between two runs of the scheduler that API requests trigger.
func (h *Hub) Pause() time.Duration {
	// Each run may create a new version of the routes and service endpoints, and only the recent
	// versions are kept. With more runs, a node's version could be forgotten before its next
	// heartbeat, and the node would need all routes and endpoints instead of only the changes.
	h.mu.RLock()
	defer h.mu.RUnlock()

	return 2 * h.timing.intervalFor(len(h.mailboxes)) / maxNetworkVersions
}

// Receive records the heartbeat of a node, and returns the assignments and the network changes that the node lacks.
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

// checkNewAddress returns an error if a node changes its address to the address of another node that may be alive.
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

// ApprovalMessage tells an operator what to do about a node that has newer data than this control
// plane, as after a restore. seen identifies the last write to the cluster's state that the node
// knows, and own the last write of this control plane.
func ApprovalMessage(node string, seen, own clusterapi.Position) string {
	if state.EraOf(seen) > state.EraOf(own) {
		return "this is a former control plane, and the node follows the restored one: stop this control plane, " +
			"and check where its DNS name points"
	}

	return "the store is older than this node's state, as after a restore: apply your documents again, " +
		"then run keel cluster approve " + node
}

// A Response is the answer to one heartbeat. All nodes get the same routes and service endpoints, so that part is
// encoded only once.
type Response struct {
	clusterapi.Update

	encodedNetwork func() []byte
}

// JSON returns the encoded update as parts, which the caller writes in order and must not modify.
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
