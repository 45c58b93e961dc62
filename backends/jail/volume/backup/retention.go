package backup

import (
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/restic"
)

// Expired returns the backups of the volume id that should be deleted under the retention rules in
// keep. Without rules, nothing expires. Only automatic backups that [History.Own] returns are
// considered. Those in h.Trusted are always kept, and so is the last backup that was made while the
// jail was ready.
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

// periodOf returns a key for the hour, day, week or month (in UTC) in which b was made, for a
// retention rule such as "daily". The rule keeps one backup for each key. For any other rule, the
// key is the backup's ID.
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
