package state

import (
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// FencedKey holds a [FencedRecord].
const FencedKey = "fenced"

// A FencedRecord has the subnets of the nodes that were fenced after a restore.
type FencedRecord struct {
	Subnets []netip.Prefix `json:"subnets"`
}

// FencedSubnets are the decisions that even unapproved nodes follow. Those in the backup do not count, because the nodes know
// better what has become of them.
type FencedSubnets struct {
	state  *State
	record FencedRecord
}

// Add must be called before a node is revoked, removed or declared lost.
func (c *FencedSubnets) Add(node *Node) {
	for _, other := range c.state.Nodes {
		mayBeHeld := other.Restored || other.Status == clusterapi.AwaitingApproval

		if mayBeHeld && !slices.Contains(c.record.Subnets, node.Subnet) {
			c.record.Subnets = append(c.record.Subnets, node.Subnet)
			c.state.journal.Put(FencedKey, c.record)
		}
	}
}

// Subnets returns those that are still fenced, in a new slice.
func (c *FencedSubnets) Subnets() []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(c.record.Subnets), func(subnet netip.Prefix) bool {
		node := c.state.subnets[subnet]

		return node != nil && !node.Fenced()
	})
}
