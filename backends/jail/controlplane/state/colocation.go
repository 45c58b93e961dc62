package state

import (
	"slices"
	"strconv"
	"strings"
)

// Colocated returns what has to move together with a volume: the jails that use it, their other volumes, the
// volumes of the same groups, and so on. Both lists are sorted.
func (s *State) Colocated(volume string) (volumes []string, jails []*Jail) {
	node := s.Nodes[s.Volumes.Recorded[volume]]
	if node == nil {
		return nil, nil
	}

	wanted := map[string]bool{volume: true}
	isWanted := func(volume string) bool { return wanted[volume] }
	isUnrecorded := func(volume string) bool { return s.Volumes.Recorded[volume] != node.Name }

	var sets [][]string // of volumes that one jail needs
	for _, jail := range node.Jails {
		sets = append(sets, slices.Collect(jail.BoundVolumes))
	}

	for _, jail := range s.absentUsers(node) {
		sets = append(sets, slices.DeleteFunc(slices.Collect(jail.BoundVolumes), isUnrecorded))
	}

	for known := 0; known < len(wanted); {
		known = len(wanted)

		for _, set := range sets {
			if !slices.ContainsFunc(set, isWanted) {
				continue
			}

			for _, other := range set {
				wanted[other] = true
			}
		}

		s.Volumes.addGroupMembers(wanted)
	}

	for _, name := range SortedKeys(node.Jails) {
		if jail := node.Jails[name]; slices.ContainsFunc(slices.Collect(jail.BoundVolumes), isWanted) {
			jails = append(jails, jail)
		}
	}

	return SortedKeys(wanted), jails
}

// absentUsers returns the jails that may need volumes of a node later: pending ones, and the replicas that a
// service has had. They could never start again if their volumes were on different nodes.
func (s *State) absentUsers(node *Node) (jails []*Jail) {
	for _, jail := range s.Standalone {
		if jail.Node == "" {
			jails = append(jails, jail)
		}
	}

	for volume, home := range s.Volumes.Recorded {
		if home == node.Name {
			jails = append(jails, possibleReplicas(s.Services, volume)...)
		}
	}

	return jails
}

// possibleReplicas returns those that may have a volume. It is named SERVICE-INDEX-NAME, and both names may have hyphens.
func possibleReplicas(services map[string]*Service, volume string) (jails []*Jail) {
	parts := strings.Split(volume, "-")

	for i, part := range parts {
		service := services[strings.Join(parts[:i], "-")]

		if index, err := strconv.Atoi(part); err == nil && service != nil {
			jails = append(jails, service.Replica(index))
		}
	}

	return jails
}

// BackupOf returns the recorded backup of a volume. A restored store may only have it in the template of a service.
func BackupOf(s *State, volume string) VolumeBackup {
	record := s.Volumes.Record(volume)

	node := s.Nodes[record.Node]
	if record.Backup.Secret != "" || node == nil {
		return record.Backup
	}

	for _, replica := range possibleReplicas(s.Services, volume) {
		for _, v := range replica.Document.Spec.Volumes {
			if v.Name == volume && v.Backup.IsSet() && node.Labels.Match(replica.Document.Spec.NodeSelector) {
				return VolumeBackup{Secret: v.Backup.Secret, Every: v.Backup.Every, Jail: replica.Name()}
			}
		}
	}

	return VolumeBackup{}
}

func (v Volumes) addGroupMembers(volumes map[string]bool) {
	groups := map[string]bool{}
	for volume := range volumes {
		groups[v.groups[volume]] = true
	}

	for volume, group := range v.groups {
		if groups[group] {
			volumes[volume] = true
		}
	}
}

// UsersOf returns the jails that need one of the volumes, by name. Unlike Colocated, it includes pending ones.
func (s *State) UsersOf(volumes []string) (jails []*Jail) {
	isWanted := func(volume string) bool { return slices.Contains(volumes, volume) }

	for _, jail := range s.Jails {
		if !jail.Deleting && slices.ContainsFunc(slices.Collect(jail.BoundVolumes), isWanted) {
			jails = append(jails, jail)
		}
	}

	slices.SortFunc(jails, func(a, b *Jail) int { return strings.Compare(a.Name(), b.Name()) })

	return jails
}
