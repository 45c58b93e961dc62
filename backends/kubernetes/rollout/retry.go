package rollout

import (
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A stallError is a reason for waiting that does not end by itself.
type stallError string

func (e stallError) Error() string { return string(e) }

// reviewRetries drops the nodes from r.Retrying that have a verdict now, or will never have one.
func (d *decider) reviewRetries(r *revision) {
	r.Retrying = slices.DeleteFunc(r.Retrying, func(retry v1alpha1.NodeAtSlot) bool {
		n := d.node(retry.Name)
		if n == nil || n.UID != retry.UID || n.Leaving {
			return true
		}

		// A new leader's cache may still show the node as it was before the slot ended.
		isCurrent := n.State.Status.AcceptedSlotID >= retry.SlotID && !n.State.Updating()
		asksForRetry := n.Report(r.config).Retry != "" && slices.Contains(r.waiting, n)

		return isCurrent && !asksForRetry
	})
}

// isRetrying reports whether a node is in r.Retrying.
func (r *revision) isRetrying(n *Node) bool {
	return slices.ContainsFunc(r.Retrying, func(retry v1alpha1.NodeAtSlot) bool { return retry.Name == n.Name })
}

// goesAloneOn reports whether the revision is suspected of a failure, and so must not share its slot on a node.
func (r *revision) goesAloneOn(n *Node) bool {
	return n.Report(r.config).Retry == v1alpha1.RetrySuspected || r.isOnProbation()
}

// isOnProbation reports whether the rollout has lost a node, and no node has passed since.
func (r *revision) isOnProbation() bool {
	return r.LostNode != nil && !slices.ContainsFunc(r.updated, func(n *Node) bool {
		return n.State.AcceptedSlot(r.NodeConfig).ID > r.LostNode.SlotID && r.passedOn(n)
	})
}

// excuseLostNode lifts a halt if a node whose agent never blamed the revision has been deleted. It does so for one node
// only: an autoscaler deletes the nodes that a revision destroys, and would otherwise feed it the whole cluster.
func (d *decider) excuseLostNode(r *revision) {
	if !r.halted() || r.reverting() {
		return
	}

	i := slices.IndexFunc(r.Failures, func(f v1alpha1.NodeIssue) bool {
		n := d.node(f.Node)
		isDeleted := n == nil || n.UID != f.UnconfirmedBy
		isFirstLoss := r.LostNode == nil || r.LostNode.UID == f.UnconfirmedBy

		return f.UnconfirmedBy != "" && isDeleted && isFirstLoss
	})
	if i < 0 {
		return
	}

	r.LostNode = &v1alpha1.NodeAtSlot{Name: r.Failures[i].Node, UID: r.Failures[i].UnconfirmedBy, SlotID: d.Status.LastSlotID}
	r.Failures = slices.Delete(r.Failures, i, i+1)
}
