package backup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// A Volume is a volume to recover, for which [Select] has to find a backup.
type Volume struct {
	Name string

	// Identity identifies the copy that was in use last. It is only set if that copy is known for certain.
	Identity jailapi.VolumeIdentity

	// Schedule has the same value for all volumes that are backed up at the same instant. It is empty if unknown.
	Schedule string
}

// Lineage returns the backups from which the volume v can be recovered, with the best choice last.
// backups holds all backups with v's name, which may come from different volumes, such as a test
// restore.
//
// Lineage fails if the choice is ambiguous, for example if the volume was in use on two hosts at
// once, or if its name was reused for a new volume.
func Lineage(v Volume, backups []jailapi.Backup) ([]jailapi.Backup, error) {
	outlived := outlivedCopies(backups)

	line := slices.DeleteFunc(slices.Clone(backups), func(b jailapi.Backup) bool {
		if v.Identity.ID != "" {
			return b.Series != v.Identity.ID
		}

		return outlived[b.Series]
	})

	slices.SortStableFunc(line, func(a, b jailapi.Backup) int {
		return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), a.Created.Compare(b.Created))
	})

	ambiguous := func(what string) error {
		return jailapi.Invalid.Errorf("the repository has backups of %s %s, whose latest are %s: "+
			"give a backup ID after the volume's name; keel volume backups %[2]s lists all backups",
			what, v.Name, describeLatest(backups))
	}

	if len(line) == 0 {
		return nil, ambiguous("only other volumes named")
	}

	latest := line[len(line)-1]
	isConfirmed := v.Identity.ID != "" && latest.Epoch == v.Identity.Epoch

	firstOfEpoch := slices.IndexFunc(line, func(b jailapi.Backup) bool { return b.Epoch == latest.Epoch })

	for _, b := range line {
		hasRunOn := b.Created.After(latest.Created) && !isConfirmed

		switch {
		case b.Series != latest.Series:
			return nil, ambiguous("several volumes named")
		case hasRunOn:
			return nil, ambiguous("several copies of volume")
		}
	}

	if !hasOneWriter(line[firstOfEpoch:]) {
		return nil, ambiguous("several copies of volume")
	}

	return line, nil
}

// hasOneWriter reports whether one host has made all of the backups, which are sorted by time.
//
// A host gets a new ID if its machine-id is reset, but so does a clone. Two IDs belong to one host if the host name
// stayed the same across the change, and the old ID has made no backup since.
func hasOneWriter(backups []jailapi.Backup) bool {
	isFormer := map[string]bool{}

	for i := 1; i < len(backups); i++ {
		before := backups[i-1]
		after := backups[i]

		if before.Machine == after.Machine {
			continue
		}

		if before.Host != after.Host || isFormer[after.Machine] {
			return false
		}

		isFormer[before.Machine] = true
	}

	return true
}

// outlivedCopies reports, by volume ID, which volumes were only test restores. A restored volume
// counts as a test if its original remained in use: the original was backed up, with its jail
// ready, after the restored volume's last backup.
func outlivedCopies(backups []jailapi.Backup) map[string]bool {
	inUseUntil := map[string]time.Time{}

	for _, b := range backups {
		if b.Ready {
			inUseUntil[b.Series] = b.Created
		}
	}

	outlived := map[string]bool{}
	for _, b := range backups {
		outlived[b.Series] = b.Origin != "" && inUseUntil[b.Origin].After(b.Created)
	}

	return outlived
}

// describeLatest lists up to five backups for an error message: the latest one for each combination
// of volume ID and machine. Backups of original volumes come before those of restored copies.
func describeLatest(backups []jailapi.Backup) string {
	const maxWriters = 5

	var originals, copies []string

	seen := map[[2]string]bool{}

	for _, b := range slices.Backward(backups) {
		writer := [2]string{b.Series, b.Machine}
		if seen[writer] || len(seen) == maxWriters {
			continue
		}

		seen[writer] = true
		text := fmt.Sprintf("%s from %.64q at %s", b.ID, b.Host, b.Created.Format(time.RFC3339))

		if b.Origin == "" {
			originals = append(originals, text)
		} else {
			copies = append(copies, text+" (a restored copy)")
		}
	}

	return strings.Join(append(originals, copies...), ", ")
}

// NameInUse returns the error for an attempt to restore a backup over an existing volume that has unrelated data.
func NameInUse(volume string, other jailapi.Backup) error {
	return jailapi.Conflict.Errorf("volume %s has other data than backup %s, "+
		"which is a backup of volume %.64q on %.64q: choose another name, or replace that data with --replace",
		volume, other.ID, other.Volume, other.Host)
}

// Select returns one backup for each of the volumes. The map holds the backups for each volume's name, oldest first.
// The ids argument lists the backups that the operator has named.
//
// Each volume gets the named backup, or else its latest backup. Volumes that are backed up together get backups from
// the same instant. For example, if the node was lost after it had stored only one of two volumes, both volumes get
// their backups from the run before.
func Select(volumes []Volume, available map[string][]jailapi.Backup, ids []string) ([]jailapi.Backup, error) {
	choice := backupChoice{volumes: volumes, available: available, chosen: map[string]jailapi.Backup{}}

	for _, id := range ids {
		if err := choice.takeNamed(id); err != nil {
			return nil, err
		}
	}

	var backups []jailapi.Backup

	for _, source := range volumes {
		if err := choice.complete(source); err != nil {
			return nil, err
		}

		backups = append(backups, choice.chosen[source.Name])
	}

	return backups, nil
}

type backupChoice struct {
	volumes   []Volume
	available map[string][]jailapi.Backup
	chosen    map[string]jailapi.Backup // by volume
}

func (c backupChoice) takeNamed(id string) error {
	for _, source := range c.volumes {
		backups := c.available[source.Name]

		index := slices.IndexFunc(backups, func(backup jailapi.Backup) bool { return backup.ID == id })
		if index < 0 {
			continue
		}

		if other, taken := c.chosen[source.Name]; taken && other.ID != id {
			return jailapi.Invalid.Errorf("%s and %s are both backups of volume %s: specify only one of them",
				other.ID, id, source.Name)
		}

		c.chosen[source.Name] = backups[index]

		return nil
	}

	return jailapi.NotFound.Errorf("the repository has no backup %q of these volumes: keel volume backups lists them", id)
}

// complete chooses the backup from which to recover source, and stores it in c.chosen, unless one
// is already chosen. Volumes that are backed up together get backups from the same instant.
func (c backupChoice) complete(source Volume) error {
	volume := source.Name
	if _, done := c.chosen[volume]; done {
		return nil
	}

	backups := c.available[volume]
	if len(backups) == 0 {
		return jailapi.NotFound.Errorf("the repository has no backup of volume %s: "+
			"check the Secret, or discard its data with --start-empty %[1]s", volume)
	}

	companions := c.companionsOf(source)

	for _, companion := range companions {
		if other, done := c.chosen[companion]; done {
			return c.takeSameInstant(volume, other)
		}
	}

	backups, err := Lineage(source, backups)
	if err != nil {
		return err
	}

	latest := backups[len(backups)-1]

	for _, backup := range slices.Backward(backups) {
		if c.allHaveInstantOf(companions, backup) {
			latest = backup
			break
		}
	}

	c.chosen[volume] = latest

	return c.checkRecent(append(companions, volume), latest)
}

// checkRecent keeps a recovery from silently going back too far. It fails if one of the volumes has
// two or more backups that are newer than instant, the chosen backup. One newer backup is
// tolerated, because the host may have died after uploading only some of the volumes.
func (c backupChoice) checkRecent(volumes []string, instant jailapi.Backup) error {
	for _, volume := range volumes {
		later := slices.DeleteFunc(slices.Clone(c.available[volume]), func(backup jailapi.Backup) bool {
			isSameHost := backup.Machine == instant.Machine || backup.Host == instant.Host
			isSameWriter := isSameHost && (backup.Origin == "") == (instant.Origin == "")

			return !isSameWriter || !backup.Created.After(instant.Created)
		})

		if len(later) > 1 {
			return jailapi.Invalid.Errorf("volume %s has %d later backups than the last time at which all volumes "+
				"were backed up together, %s: give an ID for each volume, from keel volume backups",
				volume, len(later), instant.Created.Format(time.RFC3339))
		}
	}

	return nil
}

// companionsOf returns the other volumes that are backed up together with the given volume.
func (c backupChoice) companionsOf(source Volume) (volumes []string) {
	for _, other := range c.volumes {
		if other.Name != source.Name && other.Schedule == source.Schedule && source.Schedule != "" {
			volumes = append(volumes, other.Name)
		}
	}

	return volumes
}

func (c backupChoice) takeSameInstant(volume string, other jailapi.Backup) error {
	index := c.indexOfInstant(volume, other)
	if index < 0 {
		return jailapi.Invalid.Errorf("volume %s has no backup from the same instant as backup %s of %s: "+
			"add a backup ID from keel volume backups %[1]s", volume, other.ID, other.Volume)
	}

	c.chosen[volume] = c.available[volume][index]

	return nil
}

func (c backupChoice) allHaveInstantOf(volumes []string, backup jailapi.Backup) bool {
	return !slices.ContainsFunc(volumes, func(volume string) bool {
		return c.indexOfInstant(volume, backup) < 0
	})
}

func (c backupChoice) indexOfInstant(volume string, other jailapi.Backup) int {
	return slices.IndexFunc(c.available[volume], func(backup jailapi.Backup) bool {
		return backup.Created.Equal(other.Created) && backup.Machine == other.Machine
	})
}
