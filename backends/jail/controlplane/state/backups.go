package state

import (
	"maps"
	"reflect"

	apijail "github.com/tlspu/keel/api/jail"
)

// WithRepositories adds the current values of the Secrets of a spec's backups to those that a jail runs with. They are
// not part of a revision: a new key restarts nothing, and an undo does not return to a former repository.
func (s Secrets) WithRepositories(spec *apijail.Spec, values apijail.SecretValues) apijail.SecretValues {
	for _, volume := range spec.Volumes {
		if !volume.Backup.IsSet() {
			continue
		}

		name := volume.Backup.Secret

		current, err := s.Lookup(name)
		if err != nil {
			continue // the backups report it
		}

		// The command may get some keys of the same Secret, and those only change with a revision.
		merged := maps.Clone(current)
		maps.Copy(merged, values[name])

		values = maps.Collect(maps.All(values))
		values[name] = merged
	}

	return values
}

// UpdateBackups gives the replicas of a service's current template its backup settings. They keep their generation, and
// so stay ready.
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
