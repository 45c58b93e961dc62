package state

import "slices"

// CutOff reports whether a node has neither a route nor endpoints.
func (n *Node) CutOff() bool { return n.Revoked || n.Lost }

// TiedTo returns the volumes that must be on the same node as one volume, beginning with itself, and their
// jails by name. Volumes are tied by a jail that has both, and by a group.
func (s *State) TiedTo(volume string) (volumes []string, jails []*Jail) {
	users := map[string][]*Jail{}

	for _, jail := range s.Jails {
		for name := range jail.BoundVolumes {
			if !jail.Deleting {
				users[name] = append(users[name], jail)
			}
		}
	}

	volumes = []string{volume}
	add := func(name string) {
		if !slices.Contains(volumes, name) {
			volumes = append(volumes, name)
		}
	}

	byName := map[string]*Jail{}

	for i := 0; i < len(volumes); i++ {
		for _, jail := range users[volumes[i]] {
			byName[jail.Name()] = jail

			for name := range jail.BoundVolumes {
				add(name)
			}
		}

		for name, group := range s.Volumes.groups {
			if group == s.Volumes.groups[volumes[i]] {
				add(name)
			}
		}
	}

	slices.Sort(volumes[1:])

	for _, name := range SortedKeys(byName) {
		jails = append(jails, byName[name])
	}

	return volumes, jails
}

// RelocationKey holds a [Relocation] while it is being carried out.
const RelocationKey = "relocation"

// A Relocation says that the copies of some volumes on another node count from now on.
type Relocation struct {
	Node    string   `json:"node"`
	Volumes []string `json:"volumes,omitempty"` // the node has them
	Empty   []string `json:"empty,omitempty"`   // they begin anew
}

// Relocate changes the node of volumes, and makes their jails pending. Any prefix of its writes may be all that is
// stored, so the first one describes the rest, which the next term then completes.
func (s *State) Relocate(relocation Relocation) {
	s.journal.Put(RelocationKey, relocation)

	for _, volume := range slices.Concat(relocation.Volumes, relocation.Empty) {
		_, jails := s.TiedTo(volume)

		for _, jail := range jails {
			if jail.Node != relocation.Node {
				s.unassign(jail, relocation.Node)
			}
		}

		s.saveVolume(volume, VolumeRecord{Node: relocation.Node, Empty: slices.Contains(relocation.Empty, volume)})
	}

	s.journal.Delete(RelocationKey)
}

// unassign makes a jail pending, and leaves no copy of it behind. If an operator has named its node, that becomes
// the destination.
func (s *State) unassign(jail *Jail, destination string) {
	s.forgetServing(jail)

	pending := jail.Next()
	pending.Node = ""
	pending.Reason = ""

	if pending.Requested != "" {
		pending.Requested = destination
	}

	s.SaveJail(pending)
}
