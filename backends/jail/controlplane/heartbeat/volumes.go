package heartbeat

import (
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// addVolumes fills in all.Volumes, which tells node where the authoritative copy of each volume is.
// It covers the volumes that the node stores or that its jails need.
func (m *Monitor) addVolumes(all *clusterapi.Assignments, node *state.Node) {
	add := func(volume string) {
		if m.state.Volumes.Recorded[volume] == "" {
			return
		}

		if all.Volumes == nil {
			all.Volumes = map[string]clusterapi.VolumeAssignment{}
		}

		all.Volumes[volume] = m.volumeAssignment(volume, node)
	}

	for _, volume := range node.Report.Volumes {
		add(volume.Name)
	}

	for _, jail := range node.Jails {
		for volume := range jail.BoundVolumes {
			add(volume)
		}
	}
}

func (m *Monitor) volumeAssignment(volume string, node *state.Node) clusterapi.VolumeAssignment {
	record := m.state.Volumes.Record(volume)
	assignment := clusterapi.VolumeAssignment{Node: record.Node}

	if record.ID != "" && !record.Unconfirmed && !record.SplitBrain {
		assignment.Identity = record.VolumeIdentity
		assignment.StartsEmpty = record.Empty
	}

	if backup := state.BackupOf(m.state, volume); record.Node == node.Name && backup.Secret != "" {
		// Ignore the error, because the volume's backups will report the missing Secret.
		assignment.Repository, _ = m.state.Secrets.Lookup(backup.Secret)
	}

	return assignment
}

// lostHosts returns the sorted host names of the lost nodes. It omits a name that is also used by a node that is not
// lost.
func (m *Monitor) lostHosts() (names []string) {
	for _, member := range m.members {
		if member.node.Lost && member.node.Hostname != "" {
			names = append(names, member.node.Hostname)
		}
	}

	slices.Sort(names)

	return slices.DeleteFunc(names, func(name string) bool {
		return slices.ContainsFunc(m.members, func(other *member) bool { return other.node.Hostname == name && !other.node.Lost })
	})
}

// announceLostHosts sends every node new assignments, which include the list of lost hosts. Call it after storing that
// a node is lost or has returned.
func (m *Monitor) announceLostHosts() {
	for _, member := range m.members {
		member.node.Changed = m.state.Position().Revision
	}
}
