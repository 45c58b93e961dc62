// Package backup decides which backups of a volume the retention removes ([History.Expired]), and which backups a
// recovery restores ([Select]). It does no I/O. Package volume, the control plane and the CLI call it with the backups
// that they have listed.
package backup

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/restic"
)

// A History records which backups in a repository were made from this copy of a volume. The retention removes only
// those backups. The history is stored with the data, so a cloned disk knows nothing of the backups that the original
// makes later.
//
// The methods never modify a map or a slice in place, so a shallow copy of a History is safe to use.
type History struct {
	// Writers maps each writer of this copy or its ancestors to the time of the writer's last backup. A writer is one
	// run of an agent, at one epoch of the volume.
	Writers map[string]time.Time `json:"writers,omitempty"`

	// Trusted lists the short IDs of backups that the retention always keeps: the last verified backup or, after a
	// recovery, the restored backup and the backups that the lost host trusted.
	Trusted  []string  `json:"trusted,omitempty"`
	Verified time.Time `json:"verified,omitzero"`

	Since  time.Time `json:"since,omitzero"` // when the volume first needed a backup
	Pruned time.Time `json:"pruned,omitzero"`

	// The following fields describe the last backup.
	Repository string    `json:"repository,omitempty"` // see restic.Config.Fingerprint
	Last       time.Time `json:"last,omitzero"`
	Epoch      uint64    `json:"epoch,omitempty"`
	Bytes      int64     `json:"bytes,omitempty"`
	Settings   string    `json:"settings,omitempty"` // a digest of the credentials and the dump command
}

// Inherit returns the history for a copy of a volume that is restored from the given backup. The list must contain all
// backups with the volume's name.
func Inherit(from restic.Backup, listed []restic.Backup) History {
	h := History{Last: from.Created, Bytes: from.Data, Trusted: []string{from.ShortID()}}

	// Inherit only the backups up to from. Later backups contain data that this copy lacks, so this copy's retention
	// must not remove them.
	for _, backup := range listed {
		if backup.Series == from.Series && compare(backup, from) <= 0 {
			h.Add(backup.Writer, backup.Created)
		}
	}

	h.Trusted = append(h.Trusted, strings.Fields(from.Trusted)...)

	return h
}

func compare(a, b restic.Backup) int {
	return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), a.Created.Compare(b.Created))
}

// DateAfter returns the time to record for a new backup. The result is later than all earlier backups, even if the
// clock has gone back. Otherwise the retention could remove the newest backup, and a recovery would choose an older
// one.
func (h *History) DateAfter(now time.Time) time.Time {
	for _, earlier := range h.Writers {
		if !now.After(earlier) {
			now = earlier.Add(time.Second)
		}
	}

	return now
}

// Add records that this copy of the volume is about to be backed up, at the given time. The writer ID identifies this
// run of the agent, and is also stored with the backup. Save the history before storing the backup. After a crash, the
// backup would otherwise seem to come from another copy.
func (h *History) Add(writer string, dated time.Time) {
	if writer == "" || !dated.After(h.Writers[writer]) {
		return
	}

	h.Writers = maps.Collect(maps.All(h.Writers))
	h.Writers[writer] = dated
}

// Own returns the backups of the volume with this ID that were made from this copy, or from a copy that it was moved or
// restored from, oldest first.
func (h *History) Own(id string, listed []restic.Backup) []restic.Backup {
	own := slices.DeleteFunc(slices.Clone(listed), func(b restic.Backup) bool { return b.Series != id || !h.has(b) })
	slices.SortStableFunc(own, compare)

	return own
}

func (h *History) has(b restic.Backup) bool { return !b.Created.After(h.Writers[b.Writer]) }

// OtherWriter returns the latest backup that was made from another copy of the volume with the same or a higher epoch.
// The epoch increases whenever one copy takes over from another. Such a backup shows that the other copy has been in
// use.
func (h *History) OtherWriter(own jailapi.VolumeIdentity, listed []restic.Backup) (other restic.Backup, found bool) {
	for _, b := range listed {
		isClone := b.Epoch == own.Epoch && b.Writer != "" && !h.has(b)
		isNewer := jailapi.HigherEpoch(own.Epoch, b.Epoch) > own.Epoch

		if b.Series == own.ID && (isClone || isNewer) && compare(b, other) > 0 {
			other = b
		}
	}

	return other, other.ID != ""
}

// ReturnedWriter looks for a backup from a copy of the volume that this copy has replaced. It returns the latest such
// backup that was made after the takeover. The since argument is the time of the takeover. Such a backup shows that a
// host which was given up for lost is running again.
func (h *History) ReturnedWriter(own jailapi.VolumeIdentity, since time.Time, listed []restic.Backup) (other restic.Backup, found bool) {
	for _, b := range listed {
		isSuperseded := b.Series == own.ID && b.Epoch < own.Epoch && !h.has(b)

		if isSuperseded && b.Created.After(since) && b.Created.After(other.Created) {
			other = b
		}
	}

	return other, other.ID != ""
}

// Trim limits the size of the history. Once there are more than 500 writers, which are runs of an agent that have made
// backups, it forgets those that have no backup in the given list. Until then it keeps them, because the volume may
// return to an earlier repository.
func (h *History) Trim(listed []restic.Backup) {
	const limit = 500

	if len(h.Writers) <= limit {
		return
	}

	remaining := map[string]time.Time{}

	for _, b := range listed {
		if dated, isOwn := h.Writers[b.Writer]; isOwn {
			remaining[b.Writer] = dated
		}
	}

	h.Writers = remaining
}
