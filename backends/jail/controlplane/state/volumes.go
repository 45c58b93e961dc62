package state

import (
	"slices"

	"github.com/tlspu/keel/api/jailapi"
)

// Volumes knows where volumes are.
type Volumes struct {
	Recorded map[string]string   // the node of each volume that a cluster jail has used
	reported map[string][]string // the nodes that list a volume, even that of a local jail
}

func newVolumes(records map[string]VolumeRecord) Volumes {
	volumes := Volumes{
		Recorded: make(map[string]string, len(records)),
		reported: map[string][]string{},
	}
	for name, record := range records {
		volumes.Recorded[name] = record.Node
	}

	return volumes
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
}
