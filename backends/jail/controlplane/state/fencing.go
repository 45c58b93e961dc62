package state

import (
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// FencedKey holds a [FencedRecord].
const FencedKey = "fenced"

// A FencedRecord is the stored form of [FencedSubnets].
type FencedRecord struct {
	Subnets []netip.Prefix `json:"subnets"`
}

// FencedSubnets tracks the subnets of the nodes that were revoked, removed or declared lost since the store was
// restored. A node that awaits approval gets no new routes, but it does get this list, and stops routing to these
// subnets. Nodes that were fenced before the backup was made are left out, because they may have returned since.
type FencedSubnets struct {
	state  *State
	record FencedRecord
}

// Add records the subnet of a node that is about to be revoked, removed or declared lost. It does nothing unless some
// node awaits approval, or may yet turn out to need approval after a restore.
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
