// Package metadata stores the ID, the epoch and the backup settings of each volume on a host. A [Volume] is the
// metadata of one copy, a [Plan] holds its backup settings, and a [Store] reads and writes the files. Package volume is
// the main caller.
//
// The metadata is stored beside the data, and the host keeps a duplicate in its state directory. A difference between
// the two reveals that a disk is missing or has been swapped.
package metadata

import (
	"crypto/rand"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/core/lazy/regexp"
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

// An OtherCopy identifies another host that has, or had, data of the same volume.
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
	Local       bool   `json:"local,omitempty"`   // the Secret belongs to the host, not to a cluster
	Library     bool   `json:"library,omitempty"` // backups read the live files
}

// New returns the metadata of a new volume.
func New(now time.Time) Volume {
	return Volume{VolumeIdentity: jailapi.VolumeIdentity{ID: strings.ToLower(rand.Text()), Epoch: 1}, Since: now.UTC()}
}

// OwnerOrHost returns whether the volume belongs to the cluster or to the host. The default is the
// host.
func (v Volume) OwnerOrHost() jailapi.Owner {
	if v.Owner == jailapi.ClusterOwner {
		return v.Owner
	}

	return jailapi.HostOwner
}

// Successor returns v changed so that it outranks the volume's copies on other hosts. The copy with
// the highest Epoch is the authoritative one, so the result's Epoch is above both v.Epoch and
// v.ReplacedBy.Epoch, and is at least lowest.
func (v Volume) Successor(lowest uint64, now time.Time) Volume {
	v.Epoch = max(lowest, jailapi.HigherEpoch(v.Epoch, v.ReplacedBy.Epoch)+1)
	v.Since = now.UTC()
	v.Pending = false
	v.ReplacedBy = OtherCopy{}
	v.OtherWriter = OtherCopy{}
	v.Place = volumefs.Place{}

	return v
}

// Following returns v updated with the control plane's decision on which node has the volume's
// current data. node is the name of this host. If assigned names the local data, the volume becomes
// usable. If it names newer data (a higher Epoch), the local volume is marked as replaced.
//
// Set fenced while the volume is moving to another node. It is then not marked as replaced, because
// the move may still fail.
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

// CheckCurrent returns an error if this host's data of the volume is obsolete, because the control
// plane has said that another host has taken the volume over.
func (v Volume) CheckCurrent(volume string) error {
	if v.ReplacedBy.Epoch == 0 {
		return nil
	}

	return jailapi.Conflict.Errorf("this copy of volume %s has epoch %d, and %q has had epoch %d: use that host's "+
		"copy, which loses no data; if that copy is gone, restore its last backup with keel volume restore %[1]s "+
		"--take-over, or discard what was written to that copy with keel volume promote %[1]s",
		volume, v.Epoch, v.ReplacedBy.Host, v.ReplacedBy.Epoch)
}

// Describe converts v to the status that a node reports to the control plane. The caller has to set
// the Fenced field.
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
