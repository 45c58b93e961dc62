package state

import (
	"slices"

	"github.com/tlspu/keel/api/jailapi"
)

// Fenced reports whether the node is revoked or declared lost. Other nodes then have no route to it, and send its
// replicas no traffic.
func (n *Node) Fenced() bool { return n.Revoked || n.Lost }

// RelocationKey holds a [Relocation] while that relocation is being carried out.
const RelocationKey = "relocation"

// A Relocation says that jails must use one node's copies of some volumes from now on, for example after a recovery. It
// is stored before the changes that it describes, so that a new leader can finish an interrupted relocation.
type Relocation struct {
	Node    string   `json:"node"`
	Volumes []string `json:"volumes,omitempty"` // volumes of which Node has a copy
	Empty   []string `json:"empty,omitempty"`   // volumes that start empty on Node

	// Identities holds the identity of each new primary. It omits the volumes that have never been created.
	Identities map[string]jailapi.VolumeIdentity `json:"identities,omitempty"`

	// Assigns is true if the jails of the volumes are assigned to Node directly, without the scheduler, because they
	// may already be running there.
	Assigns bool `json:"assigns,omitzero"`
}

// Relocate records a new node for some volumes, and removes the jails that use them from other nodes. A crash may store
// only the first few of these writes. The Relocation itself is therefore written first, so that the next leader can
// complete it.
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

// unassign removes a jail from its node, because its volumes now belong to another node. It also forgets the old jails
// that a replica has left running on former nodes. The jail becomes pending, unless the relocation assigns it directly
// to the volumes' new node. If an operator had requested a node for the jail, that request now names the relocation's
// node.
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
