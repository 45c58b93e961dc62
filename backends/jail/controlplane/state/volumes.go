package state

import (
	"cmp"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// Volumes knows where volumes are.
type Volumes struct {
	Recorded map[string]string   // the node of each volume that a cluster jail has used
	empty    map[string]bool     // see VolumeRecord
	groups   map[string]string   // the group of each volume that has one
	reported map[string][]string // the nodes that list a volume, even that of a local jail
}

func newVolumes(records map[string]VolumeRecord) Volumes {
	volumes := Volumes{
		Recorded: make(map[string]string, len(records)),
		empty:    map[string]bool{},
		groups:   map[string]string{},
		reported: map[string][]string{},
	}
	for name, record := range records {
		volumes.index(name, record)
	}

	return volumes
}

func (v Volumes) index(name string, record VolumeRecord) {
	v.Recorded[name] = record.Node

	if record.Empty {
		v.empty[name] = true
	} else {
		delete(v.empty, name)
	}

	if record.Group != "" {
		v.groups[name] = record.Group
	}
}

// GroupNode returns the node that has the volumes of a group, or "".
func (v Volumes) GroupNode(group string) (node string) {
	for volume, its := range v.groups {
		if its == group {
			node = max(node, v.Recorded[volume])
		}
	}

	return node
}

// HasData reports whether the recorded node of a volume has had it.
func (v Volumes) HasData(volume string) bool {
	return v.Recorded[volume] != "" && !v.empty[volume]
}

// Nodes returns the recorded node of a volume, or else the nodes that report one, in order.
func (v Volumes) Nodes(volume string) []string {
	if node := v.Recorded[volume]; node != "" {
		return []string{node}
	}

	return slices.Sorted(slices.Values(v.reported[volume]))
}

func (v Volumes) replaceReported(node string, before, after []jailapi.Volume) {
	for _, volume := range before {
		others := slices.DeleteFunc(v.reported[volume.Name], func(name string) bool { return name == node })
		if len(others) == 0 {
			delete(v.reported, volume.Name)
		} else {
			v.reported[volume.Name] = others
		}
	}

	for _, volume := range after {
		v.reported[volume.Name] = append(v.reported[volume.Name], node)
	}
}

// ForgetVolume deletes the record of a volume.
func (s *State) ForgetVolume(name string) {
	s.journal.Delete(VolumePrefix + name)
	delete(s.Volumes.Recorded, name)
	delete(s.Volumes.empty, name)
	delete(s.Volumes.groups, name)
}

// locateVolume records the node of a volume that a jail is about to use, and its group.
func (s *State) locateVolume(volume apijail.Volume, node string) {
	name := volume.Name
	recorded := s.Volumes.Recorded[name]

	switch {
	case recorded == "":
		exists := slices.Contains(s.Volumes.reported[name], node)
		s.saveVolume(name, VolumeRecord{Node: node, Empty: !exists, Group: volume.Group})
	case volume.Group != "" && s.Volumes.groups[name] == "":
		s.saveVolume(name, VolumeRecord{Node: recorded, Empty: s.Volumes.empty[name], Group: volume.Group})
	}
}

// DiscardVolume lets the jails of a volume that its node has lost start with an empty one.
func (s *State) DiscardVolume(name string) {
	s.saveVolume(name, VolumeRecord{Node: s.Volumes.Recorded[name], Empty: true})
}

// saveVolume keeps the group that a volume has.
func (s *State) saveVolume(name string, record VolumeRecord) {
	record.Group = cmp.Or(s.Volumes.groups[name], record.Group)

	s.journal.Put(VolumePrefix+name, record)
	s.Volumes.index(name, record)

	if node := s.Nodes[record.Node]; node != nil {
		node.Changed = s.journal.Revision()
	}
}

// noteVolumes records which volumes a node has created. Its list may be older than the states of
// its jails, so a running jail counts too.
func (s *State) noteVolumes(node *Node) {
	if len(s.Volumes.empty) == 0 {
		return
	}

	note := func(name string) {
		if s.Volumes.empty[name] && s.Volumes.Recorded[name] == node.Name {
			s.saveVolume(name, VolumeRecord{Node: node.Name})
		}
	}

	for _, volume := range node.Report.Volumes {
		note(volume.Name)
	}

	for _, name := range SortedKeys(node.Jails) {
		jail := node.Jails[name]
		reported := node.Report.Jails[name]
		if reported.Generation == jail.Generation && reported.Status.Running {
			for volume := range jail.BoundVolumes {
				note(volume)
			}
		}
	}
}
