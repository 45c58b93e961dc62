package state

import (
	"slices"

	"github.com/tlspu/keel/api/jailapi"
)

// Fenced reports whether the node is revoked or declared lost. Other nodes then have no route to it, and send its
// replicas no traffic.
func (n *Node) Fenced() bool { return n.Revoked || n.Lost }

// RelocationKey is the key in the store for an unfinished reassignment of volumes to another node
// (a [Relocation]).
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

// Relocate assigns volumes to relocation.Node, and takes the jails that use them off all other
// nodes. It stores the request itself first, so that the next leader can finish the work after a
// crash.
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

// unassign takes jail off its node, because its volumes now belong to another node (to.Node). If
// to.Assigns is set, the jail is assigned to that node directly. Otherwise it waits for the
// scheduler.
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
