package jailapi

import (
	"fmt"
	"time"
)

// PromoteVolume sets the primary of a volume: the copy that the host has, or with ?empty=true a new and empty
// one. No copy is deleted. A control plane adds the lowest ?epoch= that the copy may get. The response is a
// VolumeIdentity.
const PromoteVolume = "POST /volumes/{name}/promote"

// A VolumeIdentity says which volume some data belongs to, and how current the copy is. After a move, for example, the
// old and the new copy have the same ID, and the new copy has the higher Epoch.
type VolumeIdentity struct {
	// ID is the same for all copies and backups of one volume. It is empty while it is unknown.
	ID string `json:"id,omitempty" yaml:"id,omitempty"`
	// Epoch begins at 1, and rises whenever another copy takes over. Only the highest may be used.
	Epoch uint64 `json:"epoch,omitempty" yaml:"epoch,omitempty"`
}

// Text formats the ID and the epoch for a message.
func (i VolumeIdentity) Text() string { return fmt.Sprintf("%.8s at epoch %d", i.ID, i.Epoch) }

// HigherEpoch returns the higher of a known epoch and one that a node or a backup claims. It ignores a claim that is
// implausibly far ahead, which could exhaust the range of epochs.
func HigherEpoch(known, claimed uint64) uint64 {
	const maxLead = 1 << 40

	if claimed > known && claimed-known <= maxLead {
		return claimed
	}

	return known
}

// A VolumeCopy describes the data that one host has under the name of a volume.
type VolumeCopy struct {
	VolumeIdentity `yaml:",inline"`

	Since time.Time `json:"since,omitzero" yaml:"since,omitempty"` // when it got its epoch
	Used  time.Time `json:"used,omitzero" yaml:"used,omitempty"`   // when a jail last released it

	// Origin is the ID of the volume from whose backup this one was made, as for a drill. The two are independent.
	Origin string `json:"origin,omitempty" yaml:"origin,omitempty"`

	// Owner says whose jails may mount the copy, and whether a control plane can reach it.
	Owner Owner `json:"owner,omitempty" yaml:"owner,omitempty"`

	// Cluster is set once a control plane has assigned it.
	Cluster bool `json:"cluster,omitempty" yaml:"cluster,omitempty"`
	// Pending is set from a move or a recovery until the control plane has put the copy to use.
	Pending bool `json:"pending,omitempty" yaml:"pending,omitempty"`
	// Fenced is set while a move keeps jails off it.
	Fenced bool `json:"fenced,omitempty" yaml:"fenced,omitempty"`
	// Newer is the epoch of a copy that has taken its place, as a control plane has told the host.
	Newer uint64 `json:"newer,omitempty" yaml:"newer,omitempty"`
	// Problem is why no jail starts on it, with the remedies.
	Problem string `json:"problem,omitempty" yaml:"problem,omitempty"`
}

// A NodeCopy is a copy of a volume in a cluster.
type NodeCopy struct {
	VolumeCopy `yaml:",inline"`

	Node  string `json:"node" yaml:"node"`
	InUse bool   `json:"inUse" yaml:"inUse"` // a jail on that node declares it
}

// UseText says for a message where the copy is, and when a jail last had it.
func (c NodeCopy) UseText() string {
	switch {
	case c.InUse:
		return "in use on " + c.Node
	case c.Used.IsZero():
		return "unused on " + c.Node + ", from " + c.Since.Format(time.RFC3339)
	default:
		return "last used on " + c.Node + " at " + c.Used.Format(time.RFC3339)
	}
}
