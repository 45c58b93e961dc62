package backup

import (
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/restic"
)

// Expired returns the backups of this copy that the given retention rules do not keep. Manual backups are neither
// counted nor returned. The backups that are known to be restorable (History.Trusted) never expire, and neither does
// the last backup that was made while the jail was ready. Without any rules, nothing expires.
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

// periodOf returns the hour, day, week or month of a backup, depending on the rule. The periods are those of restic
// forget's --keep options, in UTC. For any other rule, each backup is a period of its own.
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
