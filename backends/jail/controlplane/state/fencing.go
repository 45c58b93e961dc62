package state

import (
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// FencedKey is the key in the store for the list of subnets that nodes must stop routing to
// ([FencedRecord]).
const FencedKey = "fenced"

// A FencedRecord is the stored list of subnets that nodes must stop routing to. See
// [FencedSubnets].
type FencedRecord struct {
	Subnets []netip.Prefix `json:"subnets"`
}

// FencedSubnets lists the subnets of the nodes that were revoked, removed or declared lost since
// the control plane was restored from a backup. After a restore, a node may get no route updates
// until an operator approves it. It gets this list instead, so that it still stops sending traffic
// to those nodes.
type FencedSubnets struct {
	state  *State
	record FencedRecord
}

// Add puts node's subnet on the list of subnets that other nodes must stop routing to. Call it
// before the node is revoked, removed or declared lost. It does nothing if all nodes get regular
// route updates, which make the list unnecessary.
func (s *FencedSubnets) Add(node *Node) {
	for _, other := range s.state.Nodes {
		mayBeHeld := other.Restored || other.Status == clusterapi.AwaitingApproval

		if mayBeHeld && !slices.Contains(s.record.Subnets, node.Subnet) {
			s.record.Subnets = append(s.record.Subnets, node.Subnet)
			s.state.journal.Put(FencedKey, s.record)
		}
	}
}

// Subnets returns the subnets that nodes must stop routing to, in a new slice. It omits the subnet of a node that is no
// longer revoked or lost.
func (s *FencedSubnets) Subnets() []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(s.record.Subnets), func(subnet netip.Prefix) bool {
		node := s.state.subnets[subnet]

		return node != nil && !node.Fenced()
	})
}
