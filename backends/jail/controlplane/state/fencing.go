package state

import (
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// CutOffKey holds a [CutOffRecord].
const CutOffKey = "cutoff"

// A CutOffRecord has the subnets of the nodes that were cut off after a restore.
type CutOffRecord struct {
	Subnets []netip.Prefix `json:"subnets"`
}

// CutOffs are the decisions that even held nodes follow. Those in the backup do not count, because the nodes know
// better what has become of them.
type CutOffs struct {
	state  *State
	record CutOffRecord
}

// Add must be called before a node is revoked, removed or declared lost.
func (c *CutOffs) Add(node *Node) {
	for _, other := range c.state.Nodes {
		mayBeHeld := other.Restored || other.Status == clusterapi.Held

		if mayBeHeld && !slices.Contains(c.record.Subnets, node.Subnet) {
			c.record.Subnets = append(c.record.Subnets, node.Subnet)
			c.state.journal.Put(CutOffKey, c.record)
		}
	}
}

// Subnets returns those that are still cut off, in a new slice.
func (c *CutOffs) Subnets() []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(c.record.Subnets), func(subnet netip.Prefix) bool {
		node := c.state.subnets[subnet]

		return node != nil && !node.CutOff()
	})
}
