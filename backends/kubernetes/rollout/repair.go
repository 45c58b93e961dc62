package rollout

import (
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A repair is a rollout that undoes or corrects another rollout. The nodes that it is meant to fix
// may already be down, so they do not count towards its limits on unavailable nodes.
type repair struct {
	*decider
	rollout *revision
	// goesBack is true for an undo, and for a return to a verified revision. Such a repair disregards all nodes that
	// were already unavailable. A correction has untested content, so it disregards only the nodes that its NodeConfig
	// may have broken.
	goesBack bool
}

// repairBy reports whether the rollout r returns to earlier content or may fix a broken node. If
// so, the caller uses the returned repair to count unavailable nodes, so that the broken nodes do
// not block r.
func (p planner) repairBy(r *revision) (repair, bool) {
	fix := repair{decider: p.decider, rollout: r, goesBack: r.goesBack()}

	return fix, fix.goesBack || slices.ContainsFunc(p.Nodes, r.corrects)
}

// goesBack reports whether a rollout is an undo, or a return to an earlier revision whose rollout had completed.
func (r *revision) goesBack() bool {
	hasOtherRevision := func(n *Node) bool {
		g := n.State.AcceptedSlot(r.NodeConfig)
		return g.ID != 0 && !r.isIn(g) && n.Report(r.config).CurrentRevision == g.RevisionOf(r.NodeConfig)
	}

	return r.reverting() || (r.verification != nil && slices.ContainsFunc(r.waiting, hasOtherRevision))
}

// corrects reports whether r may fix n: the node is unhealthy, and another revision of the same
// NodeConfig is a likely cause.
func (r *revision) corrects(n *Node) bool {
	// The other revision is suspected if it was the last update on the node, if its rollback left
	// checks failing, or if the last update was a reboot, which may have put that revision into
	// effect.
	name := r.NodeConfig
	g := n.State.AcceptedSlot(name)

	if n.healthy() || g.ID == 0 || r.isIn(g) || g.Purpose == v1alpha1.PurposeJoin {
		return false
	}

	return g.ID == n.State.Status.AcceptedSlotID || n.State.Status.Rollouts[name].Unhealthy || n.wasLastRebooted()
}

// unavailable returns why n counts towards the limits on unavailable nodes, such as "updating", or
// "" if it does not. Broken nodes that this rollout may fix do not count; see repair.disregards.
func (fix repair) unavailable(n *Node) string {
	if fix.disregards(n) {
		return ""
	}

	return fix.decider.unavailable(n)
}

// disregards reports whether an unavailable node does not count towards the repair's limits on unavailable nodes. For
// example, a broken node that the repair may fix must not block that repair.
func (fix repair) disregards(n *Node) bool {
	r := fix.rollout
	g := n.State.AcceptedSlot(r.NodeConfig)
	hadItsSlot := r.isIn(g) && g.Rollback == r.reverting() && g.ID >= r.FirstSlotID

	switch {
	case n.healthy():
		return fix.goesBack && !fix.busy(n) && n.CordonedFor == 0
	case hadItsSlot: // the repair itself may have broken this node
		return slices.Contains(r.AlreadyNotReady, n.Name)
	case IsUpdating(n.State) && !fix.overdue[n.Name]: // the node may be down only because it is rebooting
		return g.ID == n.State.Status.AcceptedSlotID && g.Disruption != v1alpha1.DisruptionReboot
	default:
		return fix.goesBack || r.corrects(n)
	}
}
