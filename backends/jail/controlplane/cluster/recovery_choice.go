package cluster

import (
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// Choose returns one backup for each of the Sources. available has the backups by volume, the oldest first, and
// ids are those that the operator has named.
//
// A volume gets the backup that is named, or else its latest. Volumes that are backed up together get backups
// of one instant, even if the node was lost before it had stored the last one of all.
func (p RecoveryPlan) Choose(available map[string][]jailapi.Backup, ids []string) ([]jailapi.Backup, error) {
	choice := backupChoice{plan: p, available: available, chosen: map[string]jailapi.Backup{}}

	for _, id := range ids {
		if err := choice.takeNamed(id); err != nil {
			return nil, err
		}
	}

	var backups []jailapi.Backup

	for _, source := range p.Sources {
		if err := choice.complete(source); err != nil {
			return nil, err
		}

		backups = append(backups, choice.chosen[source.Volume])
	}

	return backups, nil
}

type backupChoice struct {
	plan      RecoveryPlan
	available map[string][]jailapi.Backup
	chosen    map[string]jailapi.Backup // by volume
}

func (c backupChoice) takeNamed(id string) error {
	for _, source := range c.plan.Sources {
		backups := c.available[source.Volume]

		index := slices.IndexFunc(backups, func(backup jailapi.Backup) bool { return backup.ID == id })
		if index < 0 {
			continue
		}

		if other, taken := c.chosen[source.Volume]; taken && other.ID != id {
			return jailapi.Invalid.Errorf("%s and %s are both backups of volume %s: name one",
				other.ID, id, source.Volume)
		}

		c.chosen[source.Volume] = backups[index]

		return nil
	}

	return jailapi.NotFound.Errorf("volume %s has no backup %q: keel volume backups %[1]s lists them",
		c.plan.request.Volume, id)
}

// complete chooses the backup of a volume, unless it has one.
func (c backupChoice) complete(source BackupSource) error {
	volume := source.Volume
	if _, done := c.chosen[volume]; done {
		return nil
	}

	backups := c.available[volume]
	if len(backups) == 0 {
		return jailapi.NotFound.Errorf("the repository has no backup of volume %s: "+
			"check the Secret %s, or give up its data with --start-empty %[1]s", volume, source.Secret)
	}

	companions := c.companionsOf(source)

	for _, companion := range companions {
		if other, done := c.chosen[companion]; done {
			return c.takeSameInstant(volume, other)
		}
	}

	if _, certain := jailapi.LatestBackup(backups, c.plan.From); !certain {
		return jailapi.Invalid.Errorf(
			"the repository has backups of several volumes named %s: give an ID from keel volume backups %[1]s", volume)
	}

	latest := backups[len(backups)-1]

	for _, backup := range slices.Backward(backups) {
		if backup.Series == latest.Series && c.allHaveInstantOf(companions, backup) {
			latest = backup
			break
		}
	}

	c.chosen[volume] = latest

	return c.checkRecent(append(companions, volume), latest)
}

// checkRecent refuses an instant that would give up more than the last backup of a volume.
func (c backupChoice) checkRecent(volumes []string, instant jailapi.Backup) error {
	for _, volume := range volumes {
		later := slices.DeleteFunc(slices.Clone(c.available[volume]), func(backup jailapi.Backup) bool {
			return backup.Host != instant.Host || !backup.Created.After(instant.Created)
		})

		if len(later) > 1 {
			return jailapi.Invalid.Errorf("volume %s has %d later backups than the last instant that all volumes have, %s: "+
				"give an ID for each volume, from keel volume backups", volume, len(later), instant.Created.Format(time.RFC3339))
		}
	}

	return nil
}

// companionsOf returns the other volumes that are backed up together with one.
func (c backupChoice) companionsOf(source BackupSource) (volumes []string) {
	for _, other := range c.plan.Sources {
		if other.Volume != source.Volume && other.Schedule == source.Schedule && source.Schedule != "" {
			volumes = append(volumes, other.Volume)
		}
	}

	return volumes
}

func (c backupChoice) takeSameInstant(volume string, other jailapi.Backup) error {
	index := c.indexOfInstant(volume, other)
	if index < 0 {
		return jailapi.Invalid.Errorf("volume %s has no backup from the same instant as backup %s of %s: "+
			"add an ID from keel volume backups %[1]s", volume, other.ID, other.Volume)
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
		return backup.Created.Equal(other.Created) && backup.Host == other.Host
	})
}
