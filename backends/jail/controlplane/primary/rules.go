package primary

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

type rule struct {
	unconfirmed bool // whether the rule is for unconfirmed or for trusted records
	applies     func(election) bool
	result      func(election) state.VolumeRecord
}

// rules returns the decision table that chooses the authoritative (primary) copy of a volume. The
// first matching row decides. The "unconfirmed" rows apply while the stored location of the volume
// may be out of date, as after a restore of the control plane, and the "trusted" rows otherwise.
func rules() []rule {
	// Only recordCandidate moves the primary to another node. That is dangerous, because any node
	// can claim to have the newest copy, and would then get the Secrets of the volume's jails. The
	// rows above recordCandidate therefore leave every doubtful case to an operator.
	const (
		unconfirmed = true
		trusted     = false
	)

	return []rule{
		{unconfirmed, aNodeHasNotReported, waitForNode},
		{unconfirmed, volumeIsNew, usable},
		{unconfirmed, hasNoCandidate, missing},
		{unconfirmed, hasSeveralCandidates, splitBrain("several copies may be the newest")},
		{unconfirmed, onlyAnOlderCopyIsInUse, splitBrain("the newest copy is not the one in use")},
		{unconfirmed, candidateIsAnotherVolume, splitBrain("the newest copy does not have the recorded ID")},
		{unconfirmed, aLostNodeMayHaveTakenOver, splitBrain("a lost node may have taken over from the newest copy")},
		{unconfirmed, candidateIsAtHome, recordCandidate},
		{unconfirmed, candidateIsUnexpected, splitBrain("the restored store did not expect the newest copy on its node")},
		{unconfirmed, aJailExcludesCandidate, splitBrain("a jail's nodeSelector excludes the node of the newest copy")},
		{unconfirmed, otherwise, recordCandidate},

		{trusted, hasNoHome, unchanged},
		{trusted, splitBrainAwaitsAReport, unchanged},
		{trusted, homeReportsFirstIdentity, recordIdentity},
		{trusted, aCopyConflicts, splitBrain("a copy conflicts with the recorded primary")},
		{trusted, homeHasNotReported, unchanged},
		{trusted, homeIsLostOrLacksIt, usable}, // the node itself refuses to start a jail without the volume
		{trusted, homeReportsAProblem, blocked},
		{trusted, homeHasAnotherCopy, missing},
		{trusted, anUnknownMoveHasFencedIt, splitBrain("the primary is part of a move that this store does not know")},
		{trusted, otherwise, usable},
	}
}

// The conditions, in the order of the table.

func aNodeHasNotReported(e election) bool { return e.unreachable != "" }

func volumeIsNew(e election) bool { return len(e.copies) == 0 && e.record.ID == "" }

func hasNoCandidate(e election) bool { return len(e.candidates()) == 0 }

func hasSeveralCandidates(e election) bool { return len(e.candidates()) > 1 }

func onlyAnOlderCopyIsInUse(e election) bool {
	newest, _ := e.candidate()

	return !newest.InUse && slices.ContainsFunc(e.copies, func(c jailapi.NodeCopy) bool { return c.InUse })
}

func candidateIsAnotherVolume(e election) bool {
	newest, node := e.candidate()
	isNewStart := node.Status == clusterapi.AwaitingApproval && newest.InUse

	return e.record.ID != "" && newest.ID != e.record.ID && !isNewStart
}

// aLostNodeMayHaveTakenOver reports whether a node that is now lost may have had a newer copy of
// the volume than any that the remaining nodes report.
func aLostNodeMayHaveTakenOver(e election) bool {
	// The node with the newest reported copy may have been declared lost before the restore,
	// without learning of it, and another node may then have taken over the volume. The sign of
	// this is that its routes differ from those of a node that awaits approval.
	_, node := e.candidate()

	for _, other := range e.state.Nodes {
		if other.Status == clusterapi.AwaitingApproval && other.FirstSubnets != node.FirstSubnets {
			return e.lost != ""
		}
	}

	return false
}

func candidateIsAtHome(e election) bool {
	_, node := e.candidate()

	return node == e.home()
}

func candidateIsUnexpected(e election) bool {
	_, node := e.candidate()

	return !node.Restored
}

func aJailExcludesCandidate(e election) bool {
	_, node := e.candidate()
	excludes := func(jail *state.Jail) bool { return !node.Labels.Match(jail.Document.Spec.NodeSelector) }

	return slices.ContainsFunc(e.state.UsersOf([]string{e.volume}), excludes)
}

func otherwise(election) bool { return true }

func hasNoHome(e election) bool { return e.home() == nil }

// splitBrainAwaitsAReport reports whether a volume is known to have conflicting copies on several
// nodes, and some node has not yet listed its volumes. Until it has, the conflict must not be
// considered resolved.
func splitBrainAwaitsAReport(e election) bool { return e.record.SplitBrain && aNodeHasNotReported(e) }

func homeReportsFirstIdentity(e election) bool {
	return e.record.ID == "" && e.homeCopy().ID != "" && e.homeCopy().Epoch >= e.record.Epoch
}

func aCopyConflicts(e election) bool {
	return slices.ContainsFunc(e.copies, func(other jailapi.NodeCopy) bool {
		node := e.state.Nodes[other.Node]
		awaitsApproval := node.Status == clusterapi.AwaitingApproval

		switch {
		case e.record.ID == "", node.Lost && !awaitsApproval:
			return false
		case other.ID != e.record.ID:
			// A copy with another ID may be an unrelated local volume. But a node that awaits approval is ahead of the
			// store, so its copy may be a new volume that has replaced the recorded one.
			return awaitsApproval && other.Cluster && other.Newer == 0 && other.Epoch >= e.record.Epoch
		case other.Node == e.record.Node:
			return other.Epoch > e.record.Epoch
		default:
			return other.Epoch >= e.record.Epoch
		}
	})
}

func homeHasNotReported(e election) bool { return !e.home().HasInventory() && !e.record.SplitBrain }

func homeIsLostOrLacksIt(e election) bool { return e.home().Fenced() || e.homeCopy().Node == "" }

func homeReportsAProblem(e election) bool { return e.homeCopy().Problem != "" }

func homeHasAnotherCopy(e election) bool {
	own := e.homeCopy()

	return own.ID != e.record.ID || (own.ID != "" && own.Epoch != e.record.Epoch)
}

func anUnknownMoveHasFencedIt(e election) bool {
	move := e.state.LastMove(e.volume)

	return e.homeCopy().Fenced && (move == nil || move.Ended())
}

// The results. recordCandidate and recordIdentity update the record and then run the table again. The recursion ends
// because their rows do not apply to the updated record.

func recordCandidate(e election) state.VolumeRecord {
	newest, _ := e.candidate()
	e.record = e.record.At(newest.Node, newest.VolumeIdentity)

	return e.decide()
}

func recordIdentity(e election) state.VolumeRecord {
	e.record.VolumeIdentity = e.homeCopy().VolumeIdentity

	return e.decide()
}

func unchanged(e election) state.VolumeRecord { return e.record }

func usable(e election) state.VolumeRecord {
	e.record.Unconfirmed = false

	return e.verdict(false, "")
}

func blocked(e election) state.VolumeRecord {
	return e.verdict(false, "node "+e.record.Node+": "+e.homeCopy().Problem)
}

func missing(e election) state.VolumeRecord {
	return e.verdict(false, fmt.Sprintf("no node reports the newest copy of volume %s: bring back the node or the "+
		"disk that has it, which loses nothing; or restore the last backup with keel volume restore %[1]s; "+
		"see keel volume copies %[1]s", e.volume))
}

func waitForNode(e election) state.VolumeRecord {
	return e.verdict(true, fmt.Sprintf("node %s has not reported its volumes, and may have the newest copy of %s: "+
		"wait for the node, or give up the data that exists only there with keel cluster declare-lost %[1]s",
		e.unreachable, e.volume))
}

func splitBrain(cause string) func(election) state.VolumeRecord {
	return func(e election) state.VolumeRecord {
		facts := []string{fmt.Sprintf("recorded on %s at epoch %d", e.record.Node, e.record.Epoch)}
		for _, c := range e.copies {
			facts = append(facts, c.Text()+", "+c.UseText())
		}

		return e.verdict(true, fmt.Sprintf("volume %s may have a split brain: %s (%s): compare the copies with keel "+
			"volume copies %[1]s, and choose one with keel volume promote %[1]s --node NODE; "+
			"the jails will not see data that was written only to the other copies",
			e.volume, cause, strings.Join(facts, "; ")))
	}
}

func (e election) verdict(isSplitBrain bool, blockReason string) state.VolumeRecord {
	const maxLength = 1000

	e.record.SplitBrain = isSplitBrain
	e.record.BlockReason = document.Cut(blockReason, maxLength)

	return e.record
}
