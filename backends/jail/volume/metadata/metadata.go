// Package metadata stores the ID, the epoch and the backup settings of each volume on a host.
//
// The metadata is stored beside the data, and the host keeps a duplicate in its state directory. A disk that is missing,
// or is not the one that the host had, shows as a difference between the two.
package metadata

import (
	"crypto/rand"
	"regexp"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/core/report"
)

// A Volume is the metadata of one copy of a volume: its ID and epoch, its backup settings and its backup history. The
// metadata goes wherever the data goes.
type Volume struct {
	jailapi.VolumeIdentity

	// See [jailapi.VolumeCopy].
	Since   time.Time `json:"since"`
	Used    time.Time `json:"used,omitzero"`
	Origin  string    `json:"origin,omitempty"`
	Pending bool      `json:"pending,omitempty"`

	// Owner is set when the copy is created on this host, and only root can change it. See [Volume.OwnerOrHost].
	Owner jailapi.Owner `json:"owner,omitempty"`

	// Cluster is set once a control plane has assigned it. Its name then means the same on all nodes.
	Cluster bool `json:"cluster,omitempty"`

	// Unloaded is the ID of the backup that has to be restored before the first start.
	Unloaded string `json:"unloaded,omitempty"`

	// Unasked is set if a jail without a backup has created it, so that no repository was asked for earlier data.
	Unasked bool `json:"unasked,omitempty"`

	// ReplacedBy is the copy that a control plane has made the primary since. No jail starts on this one then.
	ReplacedBy OtherCopy `json:"replacedBy,omitzero"`

	// OtherWriter is a copy whose backups are in the repository. That is only reported, and suspends the retention.
	OtherWriter OtherCopy `json:"otherWriter,omitzero"`

	Place   volumefs.Place `json:"place,omitzero"` // of the content, when it was last used
	Plan    Plan           `json:"plan,omitzero"`
	History backup.History `json:"history,omitzero"`
}

// An OtherCopy is another copy of the same volume, whose epoch is at least as high.
type OtherCopy struct {
	Epoch    uint64    `json:"epoch"`
	Host     string    `json:"host"`
	BackedUp time.Time `json:"backedUp,omitzero"` // the date of its last backup, if that is known
}

// A Plan holds the backup settings that a jail has last declared for a volume. It is stored with the volume, so backups
// continue after the jail is deleted.
type Plan struct {
	apijail.Backup

	Jail        string `json:"jail"`
	Application string `json:"application"`
	Local       bool   `json:"local,omitempty"` // its Secret is the host's, and not a cluster's
}

// New returns the metadata of a new volume.
func New(now time.Time) Volume {
	return Volume{VolumeIdentity: jailapi.VolumeIdentity{ID: strings.ToLower(rand.Text()), Epoch: 1}, Since: now.UTC()}
}

// OwnerOrHost returns the owner of the copy. Unless the metadata names the cluster, the owner is the host.
func (v Volume) OwnerOrHost() jailapi.Owner {
	if v.Owner == jailapi.ClusterOwner {
		return v.Owner
	}

	return jailapi.HostOwner
}

// Successor returns the metadata of a copy that takes over from this one. Its epoch is at least lowest.
func (v Volume) Successor(lowest uint64, now time.Time) Volume {
	v.Epoch = max(lowest, jailapi.HigherEpoch(v.Epoch, v.ReplacedBy.Epoch)+1)
	v.Since = now.UTC()
	v.Pending = false
	v.ReplacedBy = OtherCopy{}
	v.OtherWriter = OtherCopy{}
	v.Place = volumefs.Place{}

	return v
}

// Following returns the metadata of a copy on a node that has got an assignment. That may be out of date.
//
// A fenced copy is not marked as outdated, because its move can still return to it.
func (v Volume) Following(assigned clusterapi.VolumeAssignment, node string, fenced bool) Volume {
	current := assigned.Identity
	isMeant := current.ID == v.ID || v.Cluster

	switch {
	case v.OwnerOrHost() != jailapi.ClusterOwner:
		// A control plane must not be able to keep root's jails off their data.
	case assigned.Node == node && current == v.VolumeIdentity:
		v.Pending = false
		v.Cluster = true
	case isMeant && !fenced && current.Epoch > max(v.Epoch, v.ReplacedBy.Epoch):
		v.ReplacedBy = OtherCopy{Epoch: current.Epoch, Host: assigned.Node}
	}

	return v
}

// CheckCurrent fails if a control plane has said that another copy has taken over.
func (v Volume) CheckCurrent(volume string) error {
	if v.ReplacedBy.Epoch == 0 {
		return nil
	}

	return jailapi.Conflict.Errorf("this copy of volume %s has epoch %d, and %q has had epoch %d: use that copy, which loses "+
		"nothing; if it is gone, go to its last backup with keel volume restore %[1]s --take-over, "+
		"or discard what was written there with keel volume promote %[1]s",
		volume, v.Epoch, v.ReplacedBy.Host, v.ReplacedBy.Epoch)
}

// Describe returns what a heartbeat says about the copy, apart from its fence.
func (v Volume) Describe(volume string) jailapi.VolumeCopy {
	return jailapi.VolumeCopy{
		VolumeIdentity: v.VolumeIdentity,
		Since:          v.Since,
		Used:           v.Used,
		Owner:          v.OwnerOrHost(),
		Cluster:        v.Cluster,
		Pending:        v.Pending,
		Origin:         v.Origin,
		Newer:          v.ReplacedBy.Epoch,
		Problem:        report.OneLine(v.CheckCurrent(volume)),
	}
}

// validID also keeps a comma out of the tags of a backup.
var validID = regexp.MustCompile(`^[a-z0-9]{1,64}$`)

// IsValid reports whether Keel could have made the identity and the plan.
func (v Volume) IsValid() bool {
	const maxEpoch = 1 << 53 // exact as a JSON number

	_, err := v.Plan.Interval()
	hasValidPlan := err == nil || !v.Plan.IsSet()

	return validID.MatchString(v.ID) && v.Epoch > 0 && v.Epoch < maxEpoch && hasValidPlan
}
