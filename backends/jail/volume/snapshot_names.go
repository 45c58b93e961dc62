package volume

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// The reasons for which a snapshot is taken. The reason is part of the snapshot's name.
const (
	causeManual  = "manual"
	causeRestore = "before-restore"
	causeRelease = "before-release"
	causeUpdate  = "before-update"
	causeRevert  = "failed-update"

	// causeTransfer marks a temporary snapshot that only exists during a backup, an export or an import. Requests
	// cannot refer to such a snapshot, and the next agent removes any that are left.
	causeTransfer = "transfer"
)

const snapshotTimeLayout = "20060102-150405"

func snapshotName(created time.Time, cause string) string {
	return created.UTC().Format(snapshotTimeLayout) + "-" + cause
}

// A snapshotList lists the snapshots of a host, oldest first.
type snapshotList []jailapi.Snapshot

// parseSnapshots converts the listing of a driver. It skips the snapshots whose names do not have Keel's format.
func parseSnapshots(listed map[string][]string, pool string) snapshotList {
	var list snapshotList

	for _, name := range slices.Sorted(maps.Keys(listed)) {
		stamp := name[:min(len(name), len(snapshotTimeLayout))]
		cause, hasCause := strings.CutPrefix(name, stamp+"-")

		created, err := time.Parse(snapshotTimeLayout, stamp)
		if err != nil || !hasCause {
			continue
		}

		snapshot := jailapi.Snapshot{Name: name, Created: created, Cause: cause}
		for _, dataset := range listed[name] {
			snapshot.Volumes = append(snapshot.Volumes, strings.TrimPrefix(dataset, Dataset(pool, "")))
		}

		list = append(list, snapshot)
	}

	return list
}

// of returns the snapshots that include a volume.
func (l snapshotList) of(volume string) snapshotList {
	return slices.DeleteFunc(slices.Clone(l), func(s jailapi.Snapshot) bool {
		return !slices.Contains(s.Volumes, volume)
	})
}

func (l snapshotList) find(name string) (jailapi.Snapshot, bool) {
	index := slices.IndexFunc(l, func(s jailapi.Snapshot) bool { return s.Name == name })
	if index < 0 {
		return jailapi.Snapshot{}, false
	}

	return l[index], true
}

// nextTime returns the time for a new snapshot of the given volumes. The result is later than their existing snapshots,
// even if the clock has gone back. Otherwise the retention could remove the newest snapshot.
func (l snapshotList) nextTime(now time.Time, volumes []string) time.Time {
	next := now.Truncate(time.Second)

	for _, volume := range volumes {
		for _, s := range l.of(volume) {
			if !next.After(s.Created) {
				next = s.Created.Add(time.Second)
			}
		}
	}

	return next
}

// isPermanent reports whether only an operator may delete a snapshot. That applies to manual snapshots, and to the
// snapshot before a restore, which is the only copy of the replaced content.
func isPermanent(s jailapi.Snapshot) bool { return s.Cause == causeManual || s.Cause == causeRestore }
