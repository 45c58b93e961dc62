// Package metadata keeps the identity of each volume on a host, as a label on a disk does.
//
// The label is stored beside the data, and the host keeps a duplicate in its state directory. A disk that is missing,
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

// A Label says what a copy of a volume is. It goes wherever the data goes.
type Label struct {
	jailapi.VolumeIdentity

	// See [jailapi.VolumeCopy].
	Since   time.Time `json:"since"`
	Used    time.Time `json:"used,omitzero"`
	Pending bool      `json:"pending,omitempty"`

	// Cluster is set once a control plane has assigned it. Its name then means the same on all nodes.
	Cluster bool `json:"cluster,omitempty"`

	// Unloaded is the ID of the backup that has to be restored before the first start.
	Unloaded string `json:"unloaded,omitempty"`

	// Unasked is set if a jail without a backup has created it, so that no repository was asked for earlier data.
	Unasked bool `json:"unasked,omitempty"`

	Rival   Rival          `json:"rival,omitzero"`
	Place   volumefs.Place `json:"place,omitzero"` // of the content, when it was last used
	Plan    Plan           `json:"plan,omitzero"`
	History backup.History `json:"history,omitzero"`
}

// A Rival is another copy, whose epoch is at least as high.
type Rival struct {
	Epoch uint64 `json:"epoch"`
	Host  string `json:"host"`
}

// A Plan is the backup that a jail has declared last. It outlives the jail.
type Plan struct {
	apijail.Backup

	Jail        string `json:"jail"`
	Application string `json:"application"`
	Local       bool   `json:"local,omitempty"` // its Secret is the host's, and not a cluster's
}

// New returns the label of a new volume.
func New(now time.Time) Label {
	return Label{VolumeIdentity: jailapi.VolumeIdentity{ID: strings.ToLower(rand.Text()), Epoch: 1}, Since: now.UTC()}
}

// Successor returns the label of a copy that takes over from this one. Its epoch is at least lowest.
func (l Label) Successor(lowest uint64, now time.Time) Label {
	l.Epoch = max(lowest, jailapi.HigherEpoch(l.Epoch, l.Rival.Epoch)+1)
	l.Since = now.UTC()
	l.Pending = false
	l.Rival = Rival{}
	l.Place = volumefs.Place{}

	return l
}

// Following returns the label of a copy on a node that has got an assignment. That may be out of date.
//
// A fenced copy is not marked as outdated, because its move can still return to it.
func (l Label) Following(assigned clusterapi.VolumeAssignment, node string, fenced bool) Label {
	current := assigned.Identity
	isMeant := current.ID == l.ID || l.Cluster

	switch {
	case assigned.Node == node && current == l.VolumeIdentity:
		l.Pending = false
		l.Cluster = true
	case isMeant && !fenced && current.Epoch > max(l.Epoch, l.Rival.Epoch):
		l.Rival = Rival{Epoch: current.Epoch, Host: assigned.Node}
	}

	return l
}

// CheckCurrent fails if the copy has a rival.
func (l Label) CheckCurrent(volume string) error {
	switch l.Rival.Epoch {
	case 0:
		return nil
	case l.Epoch:
		return jailapi.Conflict.Errorf("another copy of volume %s makes backups at the same epoch, on %q, as a cloned disk "+
			"would: run keel volume choose %[1]s for the one that counts, which lacks what was written to the other",
			volume, l.Rival.Host)
	default:
		return jailapi.Conflict.Errorf("this copy of volume %s has epoch %d, and %q has had epoch %d: go to the latest backup "+
			"with keel volume recover %[1]s, or give up what was written there with keel volume choose %[1]s",
			volume, l.Epoch, l.Rival.Host, l.Rival.Epoch)
	}
}

// Describe returns what a heartbeat says about the copy, apart from its fence.
func (l Label) Describe(volume string) jailapi.VolumeCopy {
	described := jailapi.VolumeCopy{
		VolumeIdentity: l.VolumeIdentity,
		Since:          l.Since,
		Used:           l.Used,
		Cluster:        l.Cluster,
		Pending:        l.Pending,
		Problem:        report.OneLine(l.CheckCurrent(volume)),
	}

	if l.Rival.Epoch > l.Epoch {
		described.Newer = l.Rival.Epoch
	}

	return described
}

// validID also keeps a comma out of the tags of a backup.
var validID = regexp.MustCompile(`^[a-z0-9]{1,64}$`)

// IsValid reports whether Keel could have made the identity and the plan.
func (l Label) IsValid() bool {
	const maxEpoch = 1 << 53 // exact as a JSON number

	_, err := l.Plan.Interval()
	hasValidPlan := err == nil || !l.Plan.IsSet()

	return validID.MatchString(l.ID) && l.Epoch > 0 && l.Epoch < maxEpoch && hasValidPlan
}
