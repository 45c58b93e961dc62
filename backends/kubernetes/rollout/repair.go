package rollout

import (
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A repair is a rollout that undoes or corrects another. The nodes that are down already do not hold it
// up, so its budgets limit the nodes that go down besides.
type repair struct {
	*decider
	rollout *revision
	// goesBack is set for an undo, and for a return to a verified revision. A correction is untried, so it
	// disregards only the nodes that its NodeConfig may have broken.
	goesBack bool
}

// repairBy returns the repair that a rollout is, if it is one.
func (p planner) repairBy(r *revision) (repair, bool) {
	fix := repair{decider: p.decider, rollout: r, goesBack: r.goesBack()}

	return fix, fix.goesBack || slices.ContainsFunc(p.Nodes, r.corrects)
}

// goesBack reports whether a rollout is an undo, or a return to a verified revision.
func (r *revision) goesBack() bool {
	hasOtherRevision := func(n *Node) bool {
		g := n.State.AcceptedSlot(r.NodeConfig)
		return g.ID != 0 && g.Revision != r.Revision && n.Report(r.config).CurrentRevision == g.Revision
	}

	return r.reverting() || (r.verification != nil && slices.ContainsFunc(r.waiting, hasOtherRevision))
}

// corrects reports whether a node is unhealthy, and another revision of this NodeConfig is the last
// thing that a rollout has tried on it, or has put into effect by a reboot.
func (r *revision) corrects(n *Node) bool {
	name := r.NodeConfig
	g := n.State.AcceptedSlot(name)

	if n.healthy() || g.ID == 0 || g.Revision == r.Revision || g.Purpose == v1alpha1.PurposeJoin {
		return false
	}

	return g.ID == n.State.Status.AcceptedSlotID || n.State.Status.Rollouts[name].Unhealthy || n.wasLastRebooted()
}

// unavailable is decider.unavailable without the damage.
func (fix repair) unavailable(n *Node) string {
	if fix.disregards(n) {
		return ""
	}

	return fix.decider.unavailable(n)
}

func (fix repair) disregards(n *Node) bool {
	r := fix.rollout
	g := n.State.AcceptedSlot(r.NodeConfig)
	hadItsSlot := g.Revision == r.Revision && g.Rollback == r.reverting() && g.ID >= r.FirstSlotID

	switch {
	case n.healthy():
		return fix.goesBack && !fix.busy(n) && n.CordonedFor == 0
	case hadItsSlot: // the repair itself may break nodes
		return slices.Contains(r.AlreadyNotReady, n.Name)
	case IsUpdating(n.State) && !fix.overdue[n.Name]: // it may only be rebooting
		return g.ID == n.State.Status.AcceptedSlotID && g.Disruption != v1alpha1.DisruptionReboot
	default:
		return fix.goesBack || r.corrects(n)
	}
}
