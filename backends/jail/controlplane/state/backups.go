package state

import (
	"maps"
	"reflect"

	apijail "github.com/tlspu/keel/api/jail"
)

// WithRepositories returns values, the Secret values of a jail, plus the credentials of the backup
// repositories that spec uses. It always looks up the latest credentials, so that rolling a jail
// back does not bring back an old repository.
func (s Secrets) WithRepositories(spec *apijail.Spec, values apijail.SecretValues) apijail.SecretValues {
	for _, volume := range spec.Volumes {
		if !volume.Backup.IsSet() {
			continue
		}

		name := volume.Backup.Secret

		current, err := s.Lookup(name)
		if err != nil {
			continue // the volume's backups will report the missing Secret
		}

		// The jail's command may use some keys of the same Secret. Those keys keep the values of the revision.
		merged := maps.Clone(current)
		maps.Copy(merged, values[name])

		values = maps.Collect(maps.All(values))
		values[name] = merged
	}

	return values
}

// UpdateBackups copies a service's backup settings to the replicas that run its current template. The replicas keep
// their version number (generation), so they remain ready.
func UpdateBackups(s *State, service *Service) {
	if len(service.Document.Spec.Template.Volumes) == 0 {
		return
	}

	for _, index := range SortedKeys(service.Replicas) {
		replica := service.Replicas[index]
		wanted := replica.Document.Spec.WithBackupsOf(service.Replica(index).Document.Spec)

		if replica.Template != service.Template || reflect.DeepEqual(wanted.Volumes, replica.Document.Spec.Volumes) {
			continue
		}

		replica.Document.Spec = wanted
		replica.Assigned = nil

		s.locateVolumes(replica)
		s.journal.Put(JailPrefix+replica.Name(), &replica.JailRecord)

		if node := s.Nodes[replica.Node]; node != nil {
			node.Changed = s.journal.Revision()
		}
	}
}
