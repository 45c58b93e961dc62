package jailapi

import (
	"fmt"
	"time"
)

// PromoteVolume is the endpoint that makes this host's copy of a volume the authoritative one,
// which jails use. With ?empty=true, a new, empty copy is used instead. No copy is deleted. The
// response is a [VolumeIdentity], for whose Epoch a control plane can set a minimum with ?epoch=.
const PromoteVolume = "POST /volumes/{name}/promote"

// A VolumeIdentity says which volume some data belongs to, and how current the copy is. After a move, for example, the
// old and the new copy have the same ID, and the new copy has the higher Epoch.
type VolumeIdentity struct {
	// ID is the same for all copies and backups of one volume. It is empty if the ID is not known yet.
	ID string `json:"id,omitempty" yaml:"id,omitempty"`
	// Epoch begins at 1, and increases whenever another copy takes over. Only the copy with the highest epoch may be
	// used.
	Epoch uint64 `json:"epoch,omitempty" yaml:"epoch,omitempty"`
}

// Text formats the ID and the epoch for a message.
func (i VolumeIdentity) Text() string { return fmt.Sprintf("%.8s at epoch %d", i.ID, i.Epoch) }

// HigherEpoch returns the higher of two epochs, the counters that show which copy of a volume is
// the newest. claimed comes from a node or a backup, and is not trusted: it is ignored if it
// exceeds known by more than 2^40, so that it cannot make the counter overflow.
func HigherEpoch(known, claimed uint64) uint64 {
	const maxLead = 1 << 40

	if claimed > known && claimed-known <= maxLead {
		return claimed
	}

	return known
}

// A VolumeCopy describes one host's copy of a volume.
type VolumeCopy struct {
	VolumeIdentity `yaml:",inline"`

	// Since is when the copy got its current epoch.
	Since time.Time `json:"since,omitzero" yaml:"since,omitempty"`
	// Used is when a jail last stopped using the copy.
	Used time.Time `json:"used,omitzero" yaml:"used,omitempty"`

	// Origin is set if this volume was created from the backup of another volume, for example in a recovery drill. It
	// is the ID of that other volume. The two volumes are independent of each other.
	Origin string `json:"origin,omitempty" yaml:"origin,omitempty"`

	// Owner says whose jails may mount the copy, and whether a control plane can reach it.
	Owner Owner `json:"owner,omitempty" yaml:"owner,omitempty"`

	// Cluster is true once a control plane has assigned the volume to a node.
	Cluster bool `json:"cluster,omitempty" yaml:"cluster,omitempty"`
	// Pending is true for a copy that a move or a recovery has created, until the control plane puts the copy to use.
	Pending bool `json:"pending,omitempty" yaml:"pending,omitempty"`
	// Fenced is true while a move prevents jails from starting on the copy.
	Fenced bool `json:"fenced,omitempty" yaml:"fenced,omitempty"`
	// Newer is set once a control plane has told the host that another copy has replaced this copy. It is the epoch of
	// that other copy.
	Newer uint64 `json:"newer,omitempty" yaml:"newer,omitempty"`
	// Problem says why no jail can start on the copy, and what the operator can do about it.
	Problem string `json:"problem,omitempty" yaml:"problem,omitempty"`
}

// A NodeCopy is the copy of a volume on one node of a cluster.
type NodeCopy struct {
	VolumeCopy `yaml:",inline"`

	Node  string `json:"node" yaml:"node"`
	InUse bool   `json:"inUse" yaml:"inUse"` // true if a jail on that node declares the volume
}

// UseText returns text for a message. The text says which node holds this copy of a volume, and when a jail last used
// the copy.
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
