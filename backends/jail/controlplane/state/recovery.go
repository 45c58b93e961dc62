package state

import "slices"

// CutOff reports whether a node has neither a route nor endpoints.
func (n *Node) CutOff() bool { return n.Revoked || n.Lost }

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

	volumes := slices.Concat(relocation.Volumes, relocation.Empty)

	for _, jail := range s.UsersOf(volumes) {
		if jail.Node != relocation.Node {
			s.unassign(jail, relocation.Node)
		}
	}

	for _, volume := range volumes {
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
