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

// A History records which backups in a repository were made from this host's data of a volume, and
// not from another instance of the volume, such as a cloned disk. Only those backups are deleted
// when they expire.
//
// The methods never modify a map or a slice in place, so a shallow copy of a History is safe to
// use.
type History struct {
	// Writers maps each writer of this copy or its ancestors to the time of the writer's last backup. A writer is one
	// run of an agent, at one epoch of the volume.
	Writers map[string]time.Time `json:"writers,omitempty"`

	// Trusted lists the short IDs of backups that the retention always keeps: the last verified backup or, after a
	// recovery, the restored backup and the backups that the lost host trusted.
	Trusted  []string  `json:"trusted,omitempty"`
	Verified time.Time `json:"verified,omitzero"`
	Proof    Proof     `json:"proof,omitzero"`
	Damage   Damage    `json:"damage,omitzero"`

	Since  time.Time `json:"since,omitzero"` // when the volume first needed a backup, or last changed its repository
	Pruned time.Time `json:"pruned,omitzero"`

	// The following fields describe the last backup.
	Repository string    `json:"repository,omitempty"` // see restic.Config.Fingerprint
	Last       time.Time `json:"last,omitzero"`
	Epoch      uint64    `json:"epoch,omitempty"`
	Bytes      int64     `json:"bytes,omitempty"`
	Settings   string    `json:"settings,omitempty"` // a digest of the credentials and the dump command
}

// A Proof describes the last verification that has succeeded.
type Proof struct {
	Count   int    `json:"count"` // of all successes so far
	Seconds int    `json:"seconds"`
	Note    string `json:"note,omitempty"` // what was left out

	// Worked names the jails whose copies have worked. Version is a digest of the specs and images of that time.
	Worked  []string `json:"worked,omitempty"`
	Version string   `json:"version,omitempty"`
}

// A Damage is what a verification has found wrong with a repository. It is kept until the repository is repaired.
type Damage struct {
	Repository string   `json:"repository"`      // see restic.Config.Fingerprint
	Packs      []string `json:"packs,omitempty"` // see restic.DamageError
}

// Inherit returns the History for a volume that is restored from the given backup. That backup, and
// the earlier backups of the same volume, count as the restored volume's own. listed must contain
// all backups with the volume's name.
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

// Add registers the backups that writer has made up to the time dated as this volume's own. writer
// is an ID of the running agent, with which its backups are tagged.
//
// Save the History before uploading a backup. After a crash, the backup would otherwise seem to
// come from another host.
func (h *History) Add(writer string, dated time.Time) {
	if writer == "" || !dated.After(h.Writers[writer]) {
		return
	}

	h.Writers = maps.Collect(maps.All(h.Writers))
	h.Writers[writer] = dated
}

// Own filters listed down to the backups of the volume id that h knows, oldest first. Those were
// made from this host's data, including before the data was moved or restored here. Backups from
// other instances of the volume, such as a cloned disk, are left out.
func (h *History) Own(id string, listed []restic.Backup) []restic.Backup {
	own := slices.DeleteFunc(slices.Clone(listed), func(b restic.Backup) bool { return b.Series != id || !h.has(b) })
	slices.SortStableFunc(own, compare)

	return own
}

func (h *History) has(b restic.Backup) bool { return !b.Created.After(h.Writers[b.Writer]) }

// OtherWriter detects that the same volume is also in use somewhere else. It returns the latest
// backup in listed that comes from a clone of the volume, or from an instance that has taken over
// from this one.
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

// ReturnedWriter detects that a host which was given up for lost is running again. since is when
// this host took over the volume. It returns the latest backup in listed that a former host of the
// volume has made after that time.
func (h *History) ReturnedWriter(own jailapi.VolumeIdentity, since time.Time, listed []restic.Backup) (other restic.Backup, found bool) {
	for _, b := range listed {
		isSuperseded := b.Series == own.ID && b.Epoch < own.Epoch && !h.has(b)

		if isSuperseded && b.Created.After(since) && b.Created.After(other.Created) {
			other = b
		}
	}

	return other, other.ID != ""
}

// Trim keeps h.Writers, which gains an ID for each agent process that makes backups, from growing
// without limit. Once there are more than 500 IDs, it drops those that have no backup in listed. It
// does not drop them sooner, because they may still have backups in another repository.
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
