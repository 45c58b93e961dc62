package state

import (
	"slices"
	"strconv"
	"strings"
)

// Colocated returns everything that must move together with a volume: the jails that use the volume, the other volumes
// of those jails, the volumes in the same groups, and so on transitively. Both lists are sorted by name.
func (s *State) Colocated(volume string) (volumes []string, jails []*Jail) {
	node := s.Nodes[s.Volumes.Recorded[volume]]
	if node == nil {
		return nil, nil
	}

	wanted := map[string]bool{volume: true}
	isWanted := func(volume string) bool { return wanted[volume] }
	isUnrecorded := func(volume string) bool { return s.Volumes.Recorded[volume] != node.Name }

	var sets [][]string // each set holds the volumes that one jail needs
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

// absentUsers returns the jails that may need node's volumes in the future: jails that have no node
// yet, and replicas that would return if their service were scaled up again. When volumes are
// moved, those of such a jail must stay together too.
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

// possibleReplicas returns the replicas that may own a volume, judging by its name. A replica's volume is named
// SERVICE-INDEX-NAME. SERVICE and NAME may both contain hyphens, so several replicas can match.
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

// BackupOf returns the backup settings of a volume, or the zero value. If the volume's record has none, BackupOf looks
// in the templates of the services, because a restored store may have the settings only there.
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

// UsersOf returns the jails that need any of the volumes, sorted by name. Unlike [State.Colocated], it includes pending
// jails.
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
