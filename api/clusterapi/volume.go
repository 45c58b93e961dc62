package clusterapi

import (
	"hash/crc32"

	"github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// The reasons of the events about which copy of a volume is the primary.
const (
	VolumeBlocked  = "VolumeBlocked"
	VolumeFound    = "VolumeFound"
	VolumePromoted = "VolumePromoted"
)

// A VolumeAssignment tells a node where the primary copy of a volume is. Jails may only start on the primary.
type VolumeAssignment struct {
	Node     string                 `json:"node"`
	Identity jailapi.VolumeIdentity `json:"identity,omitzero"` // zero if unknown, and during a split brain

	// StartsEmpty allows Node to create an empty volume, because an operator has discarded the volume's data.
	StartsEmpty bool `json:"startsEmpty,omitempty"`

	// Repository holds the values of the Secret for the volume's backup repository. It is only sent to Node.
	Repository jail.SecretData `json:"repository,omitempty"`
}

// SubnetsHash returns a hash of the subnets in n.Routes. Each node has one subnet, so comparing two
// hashes shows whether two nodes agree on who is in the cluster.
func (n *Network) SubnetsHash() (sum uint64) {
	for subnet := range n.Routes {
		sum += uint64(crc32.ChecksumIEEE(subnet.Addr().AsSlice()))
	}

	return sum
}
