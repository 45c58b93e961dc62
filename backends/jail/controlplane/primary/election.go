// Package primary elects the primary copy of a volume, the only one on which jails may start. Several nodes can have a
// copy, for example after a move or after a lost node has returned. Its functions are pure.
//
// The table in rules.go makes that decision. A node only reports facts about its copy, which [jailapi.VolumeCopy]
// describes, and remembers the result. A backup repository has no say. No result stops a jail, and an operator ends a
// split brain with keel volume promote.
//
// Besides IDs and epochs, an election reads four independent facts. SplitBrain and BlockReason are its result.
//
//	fact         of      set by                                cleared by
//	Pending      copy    the move or restore that creates it   an assignment with its identity, or a promotion
//	Fenced       copy    a move, while it keeps jails off      the end of that move, or a promotion
//	Newer        copy    an assignment with a higher epoch     a promotion or a restore
//	Unconfirmed  record  a store that may lack some history    the election, a promotion or a restore
package primary

import (
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// Evidence is the input of an election: the copies that nodes have reported, and which nodes have not reported yet and
// could have a newer copy.
type Evidence struct {
	state *state.State

	unreachable string // a node that may have anything, and is expected to say so
	lost        string // one that may have had anything, but is lost
}

// Gather collects the Evidence from all nodes. During the first nodeTimeout of a term it also waits for lost nodes,
// because a restored store may not know that they have returned.
func Gather(cluster *state.State, nodeTimeout time.Duration) Evidence {
	e := Evidence{state: cluster}

	for name, node := range cluster.Nodes {
		mayHaveReturned := cluster.Now < nodeTimeout && !node.Revoked && !node.LostInTerm

		switch {
		case node.HasInventory():
		case !node.Fenced(), node.Status == clusterapi.AwaitingApproval, mayHaveReturned:
			e.unreachable = max(e.unreachable, name)
		default:
			e.lost = max(e.lost, name)
		}
	}

	return e
}

// Elect returns the record that a volume should have, given the reported copies. The primary only moves to another node
// if the record is Unconfirmed, as after a restore.
func (e Evidence) Elect(volume string) state.VolumeRecord {
	c := election{Evidence: e, volume: volume, record: e.state.Volumes.Record(volume)}

	for _, reported := range e.state.Volumes.Copies(volume) {
		// A move or a recovery that has not got into the record has given no jail its copy.
		isRecorded := reported.Node == c.record.Node && reported.Epoch == c.record.Epoch
		if !e.state.Nodes[reported.Node].Revoked && (!reported.Pending || isRecorded) {
			c.copies = append(c.copies, reported)
		}
	}

	return c.decide()
}

// An election finds the primary of one volume.
type election struct {
	Evidence

	volume string
	record state.VolumeRecord
	copies []jailapi.NodeCopy
}

func (e election) decide() state.VolumeRecord {
	for _, row := range rules() {
		if row.unconfirmed == e.record.Unconfirmed && row.applies(e) {
			return row.result(e)
		}
	}

	return e.record // each half of the table ends with a row that always applies
}

// home returns the recorded node, or nil.
func (e election) home() *state.Node { return e.state.Nodes[e.record.Node] }

// homeCopy returns the copy on the recorded node, or the zero value.
func (e election) homeCopy() jailapi.NodeCopy {
	for _, c := range e.copies {
		if c.Node == e.record.Node {
			return c
		}
	}

	return jailapi.NodeCopy{}
}

// candidates returns the copies that are at the highest known epoch of their ID.
func (e election) candidates() []jailapi.NodeCopy {
	highest := map[string]uint64{}

	for _, c := range e.copies {
		highest[c.ID] = max(highest[c.ID], c.Epoch, c.Newer)

		if c.ID == e.record.ID || e.record.ID == "" {
			highest[c.ID] = max(highest[c.ID], e.record.Epoch)
		}
	}

	return slices.DeleteFunc(slices.Clone(e.copies), func(c jailapi.NodeCopy) bool { return c.Epoch < highest[c.ID] })
}

// candidate returns the only one, and its node.
func (e election) candidate() (jailapi.NodeCopy, *state.Node) {
	only := e.candidates()[0]

	return only, e.state.Nodes[only.Node]
}

// NextEpoch returns an epoch above all that copies of the volumes may have.
//
// A node that a restored store has not heard may have got any number. The clock then keeps the next one above that,
// as etcd bumps its revision at a restore.
func NextEpoch(cluster *state.State, volumes ...string) uint64 {
	highest := uint64(1)

	for _, volume := range volumes {
		highest = max(highest, cluster.Volumes.Record(volume).Epoch)

		for _, reported := range cluster.Volumes.Copies(volume) {
			highest = jailapi.HigherEpoch(highest, max(reported.Epoch, reported.Newer))
		}
	}

	for _, node := range cluster.Nodes {
		if node.Restored && !node.HasInventory() {
			highest = max(highest, uint64(max(0, cluster.Clock().Unix())))
		}
	}

	return highest + 1
}
