// Package primary decides which copy of a volume counts. Its functions are pure.
//
// The record of a volume normally decides, because only the control plane gives out epochs. After its restore, the
// record is unconfirmed, and what the nodes hold decides. Whatever fits neither is left to an operator.
package primary

import (
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// Evidence is what is known beside the reported copies.
type Evidence struct {
	state *state.State

	silent  string // a node that may have anything, and is expected to say so
	unheard string // one that may have had anything, but is lost
}

// Gather looks at all nodes. For nodeTimeout, even a lost one is expected: a restored store may not know of its return.
func Gather(cluster *state.State, nodeTimeout time.Duration) Evidence {
	e := Evidence{state: cluster}

	for name, node := range cluster.Nodes {
		mayHaveReturned := cluster.Now < nodeTimeout && !node.Revoked && !node.LostInTerm

		switch {
		case node.HasInventory():
		case !node.CutOff(), node.Status == clusterapi.Held, mayHaveReturned:
			e.silent = max(e.silent, name)
		default:
			e.unheard = max(e.unheard, name)
		}
	}

	return e
}

// Judge returns the record that a volume should have. Only that of an unconfirmed one may name another node.
func (e Evidence) Judge(volume string) state.VolumeRecord {
	c := hearing{Evidence: e, volume: volume, record: e.state.Volumes.Record(volume)}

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

// A hearing is about one volume.
type hearing struct {
	Evidence

	volume string
	record state.VolumeRecord
	copies []jailapi.NodeCopy
}

func (h hearing) verdict(disputed bool, doubt string) state.VolumeRecord {
	const maxLength = 1000

	h.record.Disputed = disputed
	h.record.Doubt = document.Cut(doubt, maxLength)

	return h.record
}

func (h hearing) dispute(format string, args ...any) state.VolumeRecord {
	return h.verdict(true, fmt.Sprintf("volume %s is in doubt: %s: compare them with keel volume copies %[1]s, and run "+
		"keel volume choose %[1]s --node NODE, after which it lacks what only the others have", h.volume, fmt.Sprintf(format, args...)))
}

func (h hearing) missing() state.VolumeRecord {
	return h.verdict(false, fmt.Sprintf("no node reports the newest copy of volume %s: bring back the node or the disk that has it, "+
		"which loses nothing; or go back to its last backup with keel volume recover %[1]s; see keel volume copies %[1]s", h.volume))
}

// check compares the copies with a record that is trusted.
func (h hearing) check() state.VolumeRecord {
	home := h.state.Nodes[h.record.Node]

	// A new leader must not forget a doubt before it has heard the reason again.
	if home == nil || (h.record.Disputed && h.silent != "") {
		return h.record
	}

	index := slices.IndexFunc(h.copies, func(c jailapi.NodeCopy) bool { return c.Node == home.Name })
	if index >= 0 && h.record.ID == "" && h.copies[index].Epoch >= h.record.Epoch {
		h.record.VolumeIdentity = h.copies[index].VolumeIdentity
	}

	for _, other := range h.copies {
		if h.isRival(other) {
			return h.dispute("its copy on %s should have the highest epoch, %d, but %s reports %d",
				home.Name, h.record.Epoch, other.Node, other.Epoch)
		}
	}

	switch {
	case !home.HasInventory() && !h.record.Disputed:
		return h.record
	case index < 0 || home.CutOff():
		return h.verdict(false, "") // the node itself refuses to start without it
	}

	own := h.copies[index]
	move := h.state.LastMove(h.volume)

	switch {
	case own.Problem != "":
		return h.verdict(false, "node "+home.Name+": "+own.Problem)
	case own.ID != h.record.ID, own.ID != "" && own.Epoch != h.record.Epoch:
		return h.missing()
	case own.Fenced && (move == nil || move.Ended()):
		return h.dispute("its copy on %s is part of a move that this store does not know", home.Name)
	default:
		return h.verdict(false, "")
	}
}

func (h hearing) isRival(other jailapi.NodeCopy) bool {
	node := h.state.Nodes[other.Node]
	isHeld := node.Status == clusterapi.Held

	switch {
	case h.record.ID == "", node.Lost && !isHeld:
		return false
	case other.ID != h.record.ID:
		// It may be a local volume, but a held node may also know of a new start.
		return isHeld && other.Cluster && other.Newer == 0 && other.Epoch >= h.record.Epoch
	case other.Node == h.record.Node:
		return other.Epoch > h.record.Epoch
	default:
		return other.Epoch >= h.record.Epoch
	}
}

// confirm finds the copy that has been in use since the record was written.
func (h hearing) confirm() state.VolumeRecord {
	if h.silent != "" {
		return h.verdict(true, fmt.Sprintf("node %s has not reported its volumes, and may have the newest copy of %s: wait for it, "+
			"or give up what only it has with keel cluster declare-lost %[1]s", h.silent, h.volume))
	}

	current := h.withoutReplaced()

	switch {
	case len(h.copies) == 0 && h.record.ID == "":
		h.record.Unconfirmed = false
		return h.verdict(false, "")
	case len(current) == 0:
		return h.missing()
	case len(current) > 1:
		return h.dispute("%s has %s, and %s has %s", current[0].Node, current[0].Text(), current[1].Node, current[1].Text())
	}

	newest := current[0]
	if objection := h.objectionTo(newest); objection != "" {
		return h.dispute("%s has the highest epoch, but %s", newest.Node, objection)
	}

	h.record = h.record.At(newest.Node, newest.VolumeIdentity)

	return h.check()
}

// withoutReplaced returns the copies that are at the highest known epoch of their ID.
func (h hearing) withoutReplaced() []jailapi.NodeCopy {
	highest := map[string]uint64{}

	for _, c := range h.copies {
		highest[c.ID] = max(highest[c.ID], c.Epoch, c.Newer)

		if c.ID == h.record.ID || h.record.ID == "" {
			highest[c.ID] = max(highest[c.ID], h.record.Epoch)
		}
	}

	return slices.DeleteFunc(slices.Clone(h.copies), func(c jailapi.NodeCopy) bool { return c.Epoch < highest[c.ID] })
}

// objectionTo returns why a copy should not take over without an operator, or "". Any node can claim an epoch, and
// would get the Secrets of the volume's jails.
func (h hearing) objectionTo(newest jailapi.NodeCopy) string {
	node := h.state.Nodes[newest.Node]
	isHeld := node.Status == clusterapi.Held

	used := slices.IndexFunc(h.copies, func(c jailapi.NodeCopy) bool { return c.InUse })
	isAnother := h.record.ID != "" && newest.ID != h.record.ID

	switch {
	case used >= 0 && !newest.InUse:
		return "the copy on " + h.copies[used].Node + " is the one in use"
	case isAnother && (!isHeld || !newest.InUse):
		return "its ID is not the recorded one"
	case h.unheard != "" && h.wasCutOff(node):
		return "it has missed changes, and the lost node " + h.unheard + " may have taken over"
	case newest.Node == h.record.Node:
		return ""
	case !node.Restored:
		return "the restored store did not expect news from that node"
	}

	for _, jail := range h.state.UsersOf([]string{h.volume}) {
		if !node.Labels.Match(jail.Document.Spec.NodeSelector) {
			return "it does not match the nodeSelector of jail " + jail.Name()
		}
	}

	return ""
}

// wasCutOff reports whether a node may have been declared lost before the restore, without hearing of it.
func (h hearing) wasCutOff(node *state.Node) bool {
	for _, other := range h.state.Nodes {
		if other.Status == clusterapi.Held && other.FirstSubnets != node.FirstSubnets {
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
