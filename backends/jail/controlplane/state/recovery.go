package state

import (
	"slices"

	"github.com/tlspu/keel/api/jailapi"
)

// Fenced reports whether the node is revoked or declared lost. Other nodes then have no route to it, and send its
// replicas no traffic.
func (n *Node) Fenced() bool { return n.Revoked || n.Lost }

// RelocationKey holds a [Relocation] while it is being carried out.
const RelocationKey = "relocation"

// A Relocation makes the copies of some volumes on Node the primaries, as after a recovery. It is stored first, so that
// a new leader can finish an interrupted one.
type Relocation struct {
	Node    string   `json:"node"`
	Volumes []string `json:"volumes,omitempty"` // the node has them
	Empty   []string `json:"empty,omitempty"`   // they begin anew

	// Identities lacks the volumes that have never been created.
	Identities map[string]jailapi.VolumeIdentity `json:"identities,omitempty"`

	// Assigns gives the node the jails without asking the scheduler, because they may be running there already.
	Assigns bool `json:"assigns,omitzero"`
}

// Relocate changes the node of volumes, and takes their jails from other nodes. Any prefix of its writes may be all that is
// stored, so the first one describes the rest, which the next term then completes.
func (s *State) Relocate(relocation Relocation) {
	s.journal.Put(RelocationKey, relocation)

	volumes := slices.Concat(relocation.Volumes, relocation.Empty)

	for _, jail := range s.UsersOf(volumes) {
		if jail.Node != relocation.Node {
			s.unassign(jail, relocation)
		}
	}

	for _, volume := range volumes {
		record := s.Volumes.Record(volume).At(relocation.Node, relocation.Identities[volume])
		record.Empty = slices.Contains(relocation.Empty, volume)

		s.SaveVolume(volume, record)
	}

	s.journal.Delete(RelocationKey)
}

// unassign takes a jail from its node, and leaves no copy of it behind. If an operator has named its node, that becomes
// the destination.
func (s *State) unassign(jail *Jail, to Relocation) {
	s.forgetServing(jail)

	pending := jail.Next()
	pending.Node = ""
	pending.Reason = ""

	if pending.Requested != "" {
		pending.Requested = to.Node
	}

	if to.Assigns {
		pending.Node = to.Node
	}

	s.SaveJail(pending)
}
