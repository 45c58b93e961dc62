// Package primary elects the primary copy of a volume, which is the only copy on which jails may start. Several nodes
// can have a copy, for example after a move or after a lost node has returned.
//
// Package cluster calls [Gather] to collect the [Evidence], and then [Evidence.Elect] for each volume that has changed
// or is blocked. The functions here change nothing; the caller stores the result.
//
// The table in rules.go makes the decision. A node only reports facts about its copy, which [jailapi.VolumeCopy]
// describes, and remembers the result. The content of a backup repository plays no part. An election never stops a
// running jail. If the primary is unclear, which is called a split brain, an operator chooses a copy with keel volume
// promote.
//
// Besides IDs and epochs, an election reads the four independent facts below. It writes its result to the SplitBrain
// and BlockReason fields of the volume's record.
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

// Evidence holds the facts for deciding which node has the authoritative (primary) copy of a
// volume: the copies that nodes have reported, and whether any node has yet to report.
type Evidence struct {
	state *state.State

	unreachable string // a node that has not listed its volumes yet, but is expected to; or ""
	lost        string // a lost or revoked node that has not listed its volumes; or ""
}

// Gather collects the facts for choosing the authoritative copy of each volume: which copies the
// nodes have reported, and whether any node has yet to report.
func Gather(cluster *state.State, nodeTimeout time.Duration) Evidence {
	// For the first nodeTimeout of this leadership, lost nodes are expected to report too, because
	// a restored store may not know that they have returned.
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

// Elect decides which node has the authoritative (primary) copy of a volume, and returns the
// updated VolumeRecord to store. It only chooses a different node than before if the stored
// information may be out of date, as after a restore of the control plane.
func (e Evidence) Elect(volume string) state.VolumeRecord {
	c := election{Evidence: e, volume: volume, record: e.state.Volumes.Record(volume)}

	for _, reported := range e.state.Volumes.Copies(volume) {
		// Ignore a pending copy unless the record names it. It comes from an unfinished move or recovery, so no jail
		// has used it.
		isRecorded := reported.Node == c.record.Node && reported.Epoch == c.record.Epoch
		if !e.state.Nodes[reported.Node].Revoked && (!reported.Pending || isRecorded) {
			c.copies = append(c.copies, reported)
		}
	}

	return c.decide()
}

// An election decides which of the nodes' copies of one volume is the authoritative (primary) copy,
// which jails use.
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

// home returns the node that has the volume according to the control plane's store, or nil.
func (e election) home() *state.Node { return e.state.Nodes[e.record.Node] }

// homeCopy returns the copy of the volume on the node where the control plane expects it, or the
// zero value if that node reports none.
func (e election) homeCopy() jailapi.NodeCopy {
	for _, c := range e.copies {
		if c.Node == e.record.Node {
			return c
		}
	}

	return jailapi.NodeCopy{}
}

// candidates returns the copies of the volume that are not known to be outdated. A copy is outdated
// if a higher epoch is known for the same volume ID. The epoch is a counter that increases each
// time one copy replaces another.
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

// candidate returns the newest copy of the volume, and the node that has it. The caller must have
// checked that [election.candidates] returns exactly one copy.
func (e election) candidate() (jailapi.NodeCopy, *state.Node) {
	only := e.candidates()[0]

	return only, e.state.Nodes[only.Node]
}

// NextEpoch returns an epoch that is higher than that of any copy of the given volumes. An epoch is
// a counter that ranks the copies of a volume, so the copy that gets the result counts as the
// newest.
func NextEpoch(cluster *state.State, volumes ...string) uint64 {
	// After a restore, a node that has not reported yet may have an epoch that the store does not
	// know. The result is then at least the current Unix time, which puts it above any such epoch.
	// etcd bumps its revision at a restore for the same reason.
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
