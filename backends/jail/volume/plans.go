package volume

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// A backupPlan combines the backup settings of a volume with the state of its jail and its metadata.
type backupPlan struct {
	DeclaredBackup

	jail Jail            // the zero value if the jail no longer exists
	meta metadata.Volume // as last seen
}

func (d DeclaredBackup) secret() BackupSecret {
	return BackupSecret{Name: d.Secret, Values: d.Values}
}

func (d DeclaredBackup) withSecret(secret BackupSecret) DeclaredBackup {
	d.Secret = secret.Name
	d.Values = secret.Values

	return d
}

// settings returns a digest of the settings that an operator could get wrong: the Secret's values and the dump
// commands.
func (p backupPlan) settings() string {
	encoded, _ := json.Marshal([]any{p.Values, p.Dump}) // plain data

	return fmt.Sprintf("%.4x", sha256.Sum256(encoded))
}

func (p backupPlan) schedule() string { return p.Jail + "/" + p.Every }

// A jailID identifies the jail that declared a backup: by its name, and by whether it belongs to
// the host or to the cluster. The name alone is ambiguous, because backups continue after a jail is
// deleted and its name is reused.
type jailID struct {
	name    string
	isLocal bool
}

func (p backupPlan) jailID() jailID { return jailID{name: p.Jail, isLocal: p.Local} }

func (p backupPlan) sharesSchedule(other backupPlan) bool {
	return p.jailID() == other.jailID() && p.Every == other.Every
}

// dumps reports whether the backup should run the dump command instead of copying files. While the jail is down, the
// files are backed up instead, because they are then complete and need no pause.
func (p backupPlan) dumps() bool { return p.Dump != nil && p.jail.Running }

// isActive reports whether the volume should be backed up on this host. It returns false while a
// move or a restore of the volume is incomplete. It also returns false if another host has taken
// the volume over and its jail here is gone.
func (p backupPlan) isActive() bool {
	isReplaced := p.meta.ReplacedBy.Epoch != 0 && p.jail.Name == ""

	return !isReplaced && checkComplete(p.Volume, p.meta) == nil
}

// plans returns the backup settings of each volume that has any, sorted by volume. If several jails
// declare a backup of one volume, the first that declares a dump wins, or else simply the first.
//
// A volume whose jail was deleted keeps its last settings, so that its backups continue. They end
// when the jail declares the volume without a backup.
func (s *store) plans() (plans []backupPlan) {
	all := s.metadata.Known()
	byVolume := map[string]backupPlan{}
	jails := map[string]Jail{}

	for _, jail := range slices.Backward(s.Jails.List()) {
		jails[jail.Name] = jail

		for _, backup := range jail.Backups {
			if byVolume[backup.Volume].Dump == nil || backup.Dump != nil {
				byVolume[backup.Volume] = backupPlan{DeclaredBackup: backup, jail: jail, meta: all[backup.Volume]}
			}
		}
	}

	for volume, l := range all {
		jail := jails[l.Plan.Jail]
		if l.Plan.Local && jail.Owner == jailapi.ClusterOwner {
			jail = Jail{} // the cluster has reused the name of a deleted jail
		}

		_, isDeclared := byVolume[volume]
		if isDeclared || !l.Plan.IsSet() || slices.Contains(jail.Unprotected, volume) {
			continue
		}

		plan := backupPlan{DeclaredBackup: DeclaredBackup{Plan: l.Plan, Volume: volume}, meta: l}

		if jail.declaresAny(volume) {
			plan.jail = jail
		}

		byVolume[volume] = plan
	}

	for _, volume := range slices.Sorted(maps.Keys(byVolume)) {
		plan := byVolume[volume]

		// Prefer the Secret's current values, because a jail that was rolled back still has the earlier values.
		if current := s.currentValues(plan.DeclaredBackup); current != nil {
			plan.Values = current
		}

		plans = append(plans, plan)
	}

	return plans
}

// currentValues returns the current values of a backup's Secret, or nil if the Secret is missing.
func (s *store) currentValues(declared DeclaredBackup) apijail.SecretData {
	if !declared.Local {
		return s.cluster.assignment(declared.Volume).Repository
	}

	values, _ := s.Secrets(declared.Secret) // the backup attempt reports a missing Secret

	return values
}

func (s *store) activePlans() []backupPlan {
	return slices.DeleteFunc(s.plans(), func(plan backupPlan) bool { return !plan.isActive() })
}

// planOf returns the backup settings and state of one volume, or driver.ErrNotFound.
func (s *store) planOf(volume string) (backupPlan, error) {
	for _, plan := range s.plans() {
		if plan.Volume == volume {
			return plan, nil
		}
	}

	return backupPlan{}, driver.ErrNotFound.Withf(
		"no jail has started with a backup for volume %q: apply one that has spec.volumes.backup", volume)
}

// savePlans writes the current backup settings of each volume to its metadata, if they have changed.
func (s *store) savePlans(ctx context.Context) {
	all := s.metadata.Known()

	current := map[string]metadata.Plan{}
	for _, plan := range s.plans() {
		current[plan.Volume] = plan.Plan
	}

	for volume, l := range all {
		if !reflect.DeepEqual(l.Plan, current[volume]) {
			s.savePlan(ctx, volume, current[volume])
		}
	}
}

// savePlan writes backup settings to the volume's metadata. It ignores errors, because the scheduler's next round tries
// again.
func (s *store) savePlan(ctx context.Context, volume string, plan metadata.Plan) {
	_, _ = s.metadata.Update(ctx, volume, func(l *metadata.Volume) {
		if !l.Plan.IsSet() {
			l.History.Since = s.Now().UTC()
		}

		l.Plan = plan
		l.Unasked = false
	})
}
