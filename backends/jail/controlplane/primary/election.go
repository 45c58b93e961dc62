// Package primary elects the primary copy of a volume, the only one on which jails may start. Several nodes can have a
// copy, for example after a move or after a lost node has returned. Its functions are pure.
//
// Nothing else makes that decision. A node only remembers the result, and a backup repository has no say. The first row
// that applies decides:
//
//	record       evidence                                              result
//	any          a copy is Pending and unrecorded, or its node revoked that copy is left out
//	Unconfirmed  a node has not reported, and is not lost              wait
//	Unconfirmed  each copy knows a Newer one, or is behind the record  missing
//	Unconfirmed  several copies are at the highest epoch of their ID   split brain
//	Unconfirmed  the newest is doubtful: see objectionTo               split brain
//	Unconfirmed  one copy is the newest                                record it, and go on
//	trusted      another copy has at least the recorded epoch          split brain
//	trusted      the recorded node is lost, or has no copy             unchanged
//	trusted      the recorded node reports a Problem                   blocked
//	trusted      its copy is not the recorded one                      missing
//	trusted      its copy is Fenced by an unknown move                 split brain
//	trusted      anything else                                         it is the primary
//
// A record is Unconfirmed after the control plane was restored from a backup. No result stops a jail. An operator ends a
// split brain with keel volume promote.
package primary

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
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

	if c.record.Unconfirmed {
		return c.confirm()
	}

	return c.check()
}

// An election finds the primary of one volume.
type election struct {
	Evidence

	volume string
	record state.VolumeRecord
	copies []jailapi.NodeCopy
}

func (e election) verdict(splitBrain bool, blockReason string) state.VolumeRecord {
	const maxLength = 1000

	e.record.SplitBrain = splitBrain
	e.record.BlockReason = document.Cut(blockReason, maxLength)

	return e.record
}

func (e election) splitBrain(format string, args ...any) state.VolumeRecord {
	var uses []string
	for _, c := range e.copies {
		uses = append(uses, c.UseText())
	}

	return e.verdict(true, fmt.Sprintf("volume %s may have a split brain: %s (%s): compare them with keel volume copies %[1]s, "+
		"and run keel volume promote %[1]s --node NODE, which leaves out whatever was written only to the other copies",
		e.volume, fmt.Sprintf(format, args...), strings.Join(uses, "; ")))
}

func (e election) missing() state.VolumeRecord {
	return e.verdict(false, fmt.Sprintf("no node reports the newest copy of volume %s: bring back the node or the disk that has it, "+
		"which loses nothing; or go back to its last backup with keel volume restore %[1]s; see keel volume copies %[1]s", e.volume))
}

// check compares the copies with a record that is trusted.
func (e election) check() state.VolumeRecord {
	home := e.state.Nodes[e.record.Node]

	// A new leader must not forget a split brain before it has heard the reason again.
	if home == nil || (e.record.SplitBrain && e.unreachable != "") {
		return e.record
	}

	index := slices.IndexFunc(e.copies, func(c jailapi.NodeCopy) bool { return c.Node == home.Name })
	if index >= 0 && e.record.ID == "" && e.copies[index].Epoch >= e.record.Epoch {
		e.record.VolumeIdentity = e.copies[index].VolumeIdentity
	}

	for _, other := range e.copies {
		if e.conflicts(other) {
			return e.splitBrain("the primary on %s has epoch %d, and the copy on %s has epoch %d",
				home.Name, e.record.Epoch, other.Node, other.Epoch)
		}
	}

	switch {
	case !home.HasInventory() && !e.record.SplitBrain:
		return e.record
	case index < 0 || home.Fenced():
		return e.verdict(false, "") // the node itself refuses to start without it
	}

	own := e.copies[index]
	move := e.state.LastMove(e.volume)

	switch {
	case own.Problem != "":
		return e.verdict(false, "node "+home.Name+": "+own.Problem)
	case own.ID != e.record.ID, own.ID != "" && own.Epoch != e.record.Epoch:
		return e.missing()
	case own.Fenced && (move == nil || move.Ended()):
		return e.splitBrain("its copy on %s is part of a move that this store does not know", home.Name)
	default:
		return e.verdict(false, "")
	}
}

func (e election) conflicts(other jailapi.NodeCopy) bool {
	node := e.state.Nodes[other.Node]
	awaitsApproval := node.Status == clusterapi.AwaitingApproval

	switch {
	case e.record.ID == "", node.Lost && !awaitsApproval:
		return false
	case other.ID != e.record.ID:
		// It may be a local volume, but an unapproved node may also know of a new start.
		return awaitsApproval && other.Cluster && other.Newer == 0 && other.Epoch >= e.record.Epoch
	case other.Node == e.record.Node:
		return other.Epoch > e.record.Epoch
	default:
		return other.Epoch >= e.record.Epoch
	}
}

// confirm finds the copy that has been in use since the record was written.
func (e election) confirm() state.VolumeRecord {
	if e.unreachable != "" {
		return e.verdict(true, fmt.Sprintf("node %s has not reported its volumes, and may have the newest copy of %s: wait for it, "+
			"or discard what only it has with keel cluster declare-lost %[1]s", e.unreachable, e.volume))
	}

	current := e.withoutReplaced()

	switch {
	case len(e.copies) == 0 && e.record.ID == "":
		e.record.Unconfirmed = false
		return e.verdict(false, "")
	case len(current) == 0:
		return e.missing()
	case len(current) > 1:
		return e.splitBrain("%s has %s, and %s has %s", current[0].Node, current[0].Text(), current[1].Node, current[1].Text())
	}

	newest := current[0]
	if objection := e.objectionTo(newest); objection != "" {
		return e.splitBrain("%s has the highest epoch, but %s", newest.Node, objection)
	}

	e.record = e.record.At(newest.Node, newest.VolumeIdentity)

	return e.check()
}

// withoutReplaced returns the copies that are at the highest known epoch of their ID.
func (e election) withoutReplaced() []jailapi.NodeCopy {
	highest := map[string]uint64{}

	for _, c := range e.copies {
		highest[c.ID] = max(highest[c.ID], c.Epoch, c.Newer)

		if c.ID == e.record.ID || e.record.ID == "" {
			highest[c.ID] = max(highest[c.ID], e.record.Epoch)
		}
	}

	return slices.DeleteFunc(slices.Clone(e.copies), func(c jailapi.NodeCopy) bool { return c.Epoch < highest[c.ID] })
}

// objectionTo returns why a copy should not take over without an operator, or "". Any node can claim an epoch, and
// would get the Secrets of the volume's jails.
func (e election) objectionTo(newest jailapi.NodeCopy) string {
	node := e.state.Nodes[newest.Node]
	awaitsApproval := node.Status == clusterapi.AwaitingApproval

	used := slices.IndexFunc(e.copies, func(c jailapi.NodeCopy) bool { return c.InUse })
	isAnother := e.record.ID != "" && newest.ID != e.record.ID

	switch {
	case used >= 0 && !newest.InUse:
		return "the copy on " + e.copies[used].Node + " is the one in use"
	case isAnother && (!awaitsApproval || !newest.InUse):
		return "its ID is not the recorded one"
	case e.lost != "" && e.wasFenced(node):
		return "it has missed changes, and the lost node " + e.lost + " may have taken over"
	case newest.Node == e.record.Node:
		return ""
	case !node.Restored:
		return "the restored store did not expect news from that node"
	}

	for _, jail := range e.state.UsersOf([]string{e.volume}) {
		if !node.Labels.Match(jail.Document.Spec.NodeSelector) {
			return "it does not match the nodeSelector of jail " + jail.Name()
		}
	}

	return ""
}

// wasFenced reports whether a node may have been declared lost before the restore, without hearing of it.
func (e election) wasFenced(node *state.Node) bool {
	for _, other := range e.state.Nodes {
		if other.Status == clusterapi.AwaitingApproval && other.FirstSubnets != node.FirstSubnets {
			return true
		}
	}

	return false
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
