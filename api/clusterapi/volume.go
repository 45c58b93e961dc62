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

// A VolumeAssignment tells a node that has or needs a volume which copy is the primary.
type VolumeAssignment struct {
	Node     string                 `json:"node"`
	Identity jailapi.VolumeIdentity `json:"identity,omitzero"` // zero while it is unknown, and during a split brain

	// StartsEmpty lets Node create the volume, because an operator has discarded its data.
	StartsEmpty bool `json:"startsEmpty,omitempty"`

	// Repository is the Secret of its backups. Only Node gets that.
	Repository jail.SecretData `json:"repository,omitempty"`
}

// SubnetsHash differs between two nodes if one of them has missed that a node was declared lost, or has joined.
func (n *Network) SubnetsHash() (sum uint64) {
	for subnet := range n.Routes {
		sum += uint64(crc32.ChecksumIEEE(subnet.Addr().AsSlice()))
	}

	return sum
}
