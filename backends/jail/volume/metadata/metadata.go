// Package metadata stores the ID, the epoch and the backup settings of each volume on a host. A [Volume] is the
// metadata of one copy, a [Plan] holds its backup settings, and a [Store] reads and writes the files. Package volume is
// the main caller.
//
// The metadata is stored beside the data, and the host keeps a duplicate in its state directory. A difference between
// the two reveals that a disk is missing or has been swapped.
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
// metadata travels with the data, for example in a move.
type Volume struct {
	jailapi.VolumeIdentity

	// See [jailapi.VolumeCopy].
	Since   time.Time `json:"since"`
	Used    time.Time `json:"used,omitzero"`
	Origin  string    `json:"origin,omitempty"`
	Pending bool      `json:"pending,omitempty"`

	// Owner is set when the copy is created on this host, and only root can change it. See [Volume.OwnerOrHost].
	Owner jailapi.Owner `json:"owner,omitempty"`

	// Cluster is set once a control plane has assigned the volume. From then on, its name means the same volume on all
	// nodes.
	Cluster bool `json:"cluster,omitempty"`

	// Unloaded is the ID of a backup that still has to be restored into the volume before a jail may start on it.
	Unloaded string `json:"unloaded,omitempty"`

	// Unasked is set if the volume was created for a jail that declares no backup, so that no repository was checked
	// for earlier backups.
	Unasked bool `json:"unasked,omitempty"`

	// Unseeded is set if the volume was imported from an empty archive, and no jail has mounted it yet.
	Unseeded bool `json:"unseeded,omitempty"`

	// ReplacedBy is set if a control plane has made another copy the primary. No jail starts on this copy then.
	ReplacedBy OtherCopy `json:"replacedBy,omitzero"`

	// OtherWriter is set if the repository shows that another copy makes backups too. Jails still start, but Keel
	// reports the conflict and suspends the retention.
	OtherWriter OtherCopy `json:"otherWriter,omitzero"`

	Place   volumefs.Place `json:"place,omitzero"` // where the content was at its last use
	Plan    Plan           `json:"plan,omitzero"`
	History backup.History `json:"history,omitzero"`
}

// An OtherCopy is another copy of the same volume.
type OtherCopy struct {
	Epoch    uint64    `json:"epoch"`
	Host     string    `json:"host"`
	BackedUp time.Time `json:"backedUp,omitzero"` // the time of its last backup, if known
}

// A Plan holds the backup settings that a jail has last declared for a volume. It is stored with the volume, so backups
// continue after the jail is deleted.
type Plan struct {
	apijail.Backup

	Jail        string `json:"jail"`
	Application string `json:"application"`
	Local       bool   `json:"local,omitempty"` // the Secret belongs to the host, not to a cluster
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

// Successor returns the metadata for a copy that takes over from this one. Copies are ranked by a number, the epoch.
// The new epoch is higher than that of this copy, and of any copy that has replaced it. It is also no lower than the
// given minimum.
func (v Volume) Successor(lowest uint64, now time.Time) Volume {
	v.Epoch = max(lowest, jailapi.HigherEpoch(v.Epoch, v.ReplacedBy.Epoch)+1)
	v.Since = now.UTC()
	v.Pending = false
	v.ReplacedBy = OtherCopy{}
	v.OtherWriter = OtherCopy{}
	v.Place = volumefs.Place{}

	return v
}

// Following returns the metadata after applying a control plane's assignment, which says which copy of the volume is
// current. The node argument is the name of this host. If the assignment names this copy, jails may now use the copy.
// If it names a later copy (a higher epoch), this copy is recorded as replaced. Otherwise the metadata is unchanged,
// because the assignment may be out of date.
//
// A copy that a move has locked (fenced) is not recorded as replaced, because a failed move can still return to it.
func (v Volume) Following(assigned clusterapi.VolumeAssignment, node string, fenced bool) Volume {
	current := assigned.Identity
	isMeant := current.ID == v.ID || v.Cluster

	switch {
	case v.OwnerOrHost() != jailapi.ClusterOwner:
		// Ignore the assignment: a control plane must not be able to keep root's jails from using their data.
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

	return jailapi.Conflict.Errorf("this copy of volume %s has epoch %d, and %q has had epoch %d: use that host's "+
		"copy, which loses no data; if that copy is gone, restore its last backup with keel volume restore %[1]s "+
		"--take-over, or discard what was written to that copy with keel volume promote %[1]s",
		volume, v.Epoch, v.ReplacedBy.Host, v.ReplacedBy.Epoch)
}

// Describe returns the description of the copy for a heartbeat. The caller has to set the Fenced field.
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

// validID matches the IDs that Keel generates. It also excludes commas, which cannot be stored in the tags of a backup.
var validID = regexp.MustCompile(`^[a-z0-9]{1,64}$`)

// IsValid reports whether the ID, the epoch and the plan are well-formed.
func (v Volume) IsValid() bool {
	const maxEpoch = 1 << 53 // exact as a JSON number

	_, err := v.Plan.Interval()
	hasValidPlan := err == nil || !v.Plan.IsSet()

	return validID.MatchString(v.ID) && v.Epoch > 0 && v.Epoch < maxEpoch && hasValidPlan
}
