// Package backup decides which backups of a volume the retention removes ([History.Expired]), and which backups a
// recovery restores ([Select]). It does no I/O: package volume takes the backups, with package restic.
package backup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/restic"
)

// A History records which backups in a repository were made from this copy of a volume. The retention removes only
// those. It stays with the data, so a cloned disk knows nothing of the backups that its original makes later. Its
// methods never change a map or a slice that it shares.
type History struct {
	// Writers has the date of the last backup from each run of an agent that has had this copy, or an ancestor.
	Writers map[string]time.Time `json:"writers,omitempty"`

	// Trusted has the ID of the last verified backup, and of those that a lost host may have verified since.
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

// Inherit returns the history of a copy that is made from a backup. listed has all backups with its name.
func Inherit(from restic.Backup, listed []restic.Backup) History {
	h := History{Last: from.Created, Bytes: from.Data, Trusted: []string{from.ShortID()}}

	// What was written after it is not in this copy, so this copy's backups must not displace it.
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

// DateAfter returns the date for a new backup. It is later than those of the earlier ones, even if the clock has gone
// back: the retention would otherwise remove the newest, and a recovery would pass it over.
func (h *History) DateAfter(now time.Time) time.Time {
	for _, earlier := range h.Writers {
		if !now.After(earlier) {
			now = earlier.Add(time.Second)
		}
	}

	return now
}

// Add records that this copy makes a backup. Store the history before the backup, which would otherwise look like
// another copy's.
func (h *History) Add(writer string, dated time.Time) {
	if writer == "" || !dated.After(h.Writers[writer]) {
		return
	}

	h.Writers = maps.Collect(maps.All(h.Writers))
	h.Writers[writer] = dated
}

// Own returns the backups of a volume that this copy or an ancestor has made, the oldest first.
func (h *History) Own(id string, listed []restic.Backup) []restic.Backup {
	own := slices.DeleteFunc(slices.Clone(listed), func(b restic.Backup) bool { return b.Series != id || !h.has(b) })
	slices.SortStableFunc(own, compare)

	return own
}

func (h *History) has(b restic.Backup) bool { return !b.Created.After(h.Writers[b.Writer]) }

// OtherWriter returns a backup which shows that another copy with at least the same epoch has been in use.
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

// Expired returns the backups of a volume that a retention removes. It neither counts nor removes manual ones, and
// keeps the trusted ones and the last one of a ready jail.
func (h *History) Expired(id string, listed []restic.Backup, keep apijail.Retention) []restic.Backup {
	if keep == (apijail.Retention{}) {
		return nil
	}

	counted := slices.DeleteFunc(h.Own(id, listed), func(b restic.Backup) bool { return b.Manual })
	slices.Reverse(counted)

	kept := map[string]bool{}

	if ready := slices.IndexFunc(counted, func(b restic.Backup) bool { return b.Ready }); ready >= 0 {
		kept[counted[ready].ID] = true
	}

	for rule, count := range keep.Rules {
		periods := map[string]bool{}

		for _, b := range counted {
			if period := periodOf(rule, b); len(periods) < count && !periods[period] {
				periods[period] = true
				kept[b.ID] = true
			}
		}
	}

	return slices.DeleteFunc(counted, func(b restic.Backup) bool {
		return kept[b.ID] || slices.Contains(h.Trusted, b.ShortID())
	})
}

// periodOf follows the --keep options of restic forget, in UTC.
func periodOf(rule string, b restic.Backup) string {
	created := b.Created.UTC()

	switch rule {
	case "hourly":
		return created.Format("2006-01-02 15")
	case "daily":
		return created.Format(time.DateOnly)
	case "weekly":
		return fmt.Sprint(created.ISOWeek())
	case "monthly":
		return created.Format("2006-01")
	default:
		return b.ID
	}
}

// Trim bounds the history, by forgetting the writers of which the repository has no backup. Up to a limit they stay,
// because the volume may return to an earlier repository.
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
