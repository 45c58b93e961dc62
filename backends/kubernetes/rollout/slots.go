package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// revisionsOf returns the rollout of each revision that s permits a node to apply. It skips
// revisions that are no longer being rolled out.
func (d *decider) revisionsOf(s v1alpha1.SlotSpec) (revisions []*revision) {
	for _, assigned := range s.Revisions {
		if r := d.revision(assigned.NodeConfig, assigned.Revision); r != nil {
			revisions = append(revisions, r)
		}
	}

	return revisions
}

// blamedFor returns the rollouts that count a failure if a node is deleted or times out during the
// update that slot describes. It returns nil for a node that is still joining the cluster.
func (d *decider) blamedFor(slot v1alpha1.Slot) []*revision {
	if slot.Spec.Starting || slot.Spec.Purpose == v1alpha1.PurposeJoin {
		return nil
	}

	return d.revisionsOf(slot.Spec)
}

// deadlineOf returns how long a node may take to apply the given revisions together: the longest of
// their progress deadlines, or the default if there are no revisions.
func deadlineOf(revisions []*revision) (deadline time.Duration) {
	for _, r := range revisions {
		deadline = max(deadline, r.spec().ProgressDeadline())
	}

	return cmp.Or(deadline, new(v1alpha1.Rollout).ProgressDeadline())
}

// disruptionOf returns the most severe disruption that any of the revisions requires. At least one revision must be
// given.
func disruptionOf(revisions []*revision) v1alpha1.Disruption {
	disruption := revisions[0].spec().Disruption
	for _, r := range revisions {
		disruption = disruption.Max(r.spec().Disruption)
	}

	return disruption
}

// releaseSlots goes through the node updates that the RolloutPolicy lists (its slots), records the
// outcome of those that have ended, and returns the others.
func (d *decider) releaseSlots() (kept []v1alpha1.Slot) {
	// A node that is unhealthy after its update does not keep its slot, because it counts against
	// the budgets anyway.
	for _, slot := range d.Policy.Status.Slots {
		n := d.node(slot.Node)
		age := d.Now.Sub(slot.Since.Time)

		switch {
		case n == nil || n.UID != slot.NodeUID:
			if !slot.Draining { // the agent may have accepted the slot, even just before it was revoked
				d.resolveDeletion(slot)
			}

			continue
		case n.State.Updating():
			d.checkDeadline(slot, age)
		case n.State.Status.AcceptedSlotID >= slot.Spec.ID:
			d.endSlot(slot.Spec, n)
			continue
		case revoked(n, slot.Spec), slot.Spec.Revoked && slot.Draining:
			// A slot that is still draining was never delivered, so the agent cannot accept it.
			continue
		case slot.Spec.Revoked && n.State.Name == "" && age > time.Hour:
			// The NodeState is gone, and no agent has recreated it.
			continue
		}

		kept = append(kept, slot)
		d.slotted[n.Name] = true
	}

	return kept
}

// checkDeadline marks a node as overdue and records a failure if its update has exceeded the progress deadline.
func (d *decider) checkDeadline(slot v1alpha1.Slot, age time.Duration) {
	deadline := deadlineOf(d.revisionsOf(slot.Spec))
	if age <= deadline {
		return
	}

	d.overdue[slot.Node] = true

	for _, r := range d.blamedFor(slot) {
		r.fail(unconfirmed(slot.Node, slot.NodeUID, fmt.Sprintf("the update did not finish within %s", deadline)), d.Now)
	}
}

// endSlot is called when n has finished the update s. It sets LastProgressTime on the rollouts
// involved. For a node that is joining the cluster, it instead delays the next attempt if the
// update has failed.
func (d *decider) endSlot(s v1alpha1.SlotSpec, n *Node) {
	for _, r := range d.revisionsOf(s) {
		report := n.Report(r.config)
		if report.Retry != "" && !r.isRetrying(n) {
			r.Retrying = append(r.Retrying, v1alpha1.NodeAtSlot{Name: n.Name, UID: n.UID, SlotID: s.ID})
		}

		switch cause := report.JoinError; {
		case report.Retry == v1alpha1.RetryUntested:
			issue := r.postpone(n.Name, "it could not run a check Pod", d.Now)
			if s.Disruption.Drains() {
				issue.FailedDrains++ // each further drain is in vain too
			}
		case s.Purpose != v1alpha1.PurposeJoin:
			r.LastProgressTime = new(metav1.NewTime(d.Now))
		case cause != "":
			r.postpone(n.Name, "it failed to join: "+cause, d.Now).FailedJoins++
		}
	}
}

// resolveDeletion handles a Node that was deleted after it was told to update. That counts as a
// failure of the rollout, unless the update had not begun.
func (d *decider) resolveDeletion(slot v1alpha1.Slot) {
	// Only the final version of the NodeState shows whether the update began. Garbage collection
	// takes a moment to delete the NodeState, so keep the slot for up to reportTimeout.
	slot.NodeDeletedTime = cmp.Or(slot.NodeDeletedTime, new(metav1.NewTime(d.Now)))

	blamed := d.blamedFor(slot)
	accepted, known := d.DeletedSlots[slot.Spec.ID]
	mayLearnMore := !known && d.Now.Sub(slot.NodeDeletedTime.Time) < reportTimeout

	if mayLearnMore && len(blamed) > 0 {
		d.Status.Slots = append(d.Status.Slots, slot)
	}

	for _, r := range blamed {
		switch {
		case mayLearnMore:
			r.active = append(r.active, "releasing "+slot.Node)
		case !known, accepted:
			r.fail(unconfirmed(slot.Node, slot.NodeUID, "the Node was deleted during its update"), d.Now)
		}
	}
}

// revoked reports whether n's NodeState shows the permission to update s as withdrawn, so that the
// agent can no longer start that update.
func revoked(n *Node, s v1alpha1.SlotSpec) bool {
	delivered := n.State.Spec.Slot
	return delivered != nil && delivered.ID == s.ID && delivered.Revoked
}

// advance takes the next step in the node update that slot describes: cordon the node, drain it,
// and then tell its agent to begin. It cancels an update that has not begun and is no longer
// wanted. In either case, it adds slot to the RolloutPolicy's new status.
func (d *decider) advance(slot v1alpha1.Slot) {
	n := d.node(slot.Node)
	accepted := n.State.Status.AcceptedSlotID >= slot.Spec.ID

	if !accepted && !slot.Spec.Revoked {
		slot.Spec.Revoked = !d.stillWanted(slot, n)
	}

	activity := "updating " + n.Name
	if slot.Draining {
		activity = "draining " + n.Name
	}

	remaining, attempted := d.Drains[slot.Spec.ID]
	cordonedForOtherSlot := n.CordonedFor != 0 && n.CordonedFor != slot.Spec.ID
	lacksCordon := !n.Cordoned || cordonedForOtherSlot

	switch {
	case slot.Spec.Revoked:
		activity = "releasing " + n.Name
	case slot.Spec.Disruption.Drains() && lacksCordon:
		// Do not rely on a cordon that was set for another slot. It may be about to be lifted, or already be lifted
		// without the cache showing that.
		d.Cordon[n.Name] = slot.Spec.ID
	case accepted && rebootRequest(n, slot.Spec) != 0:
		activity = d.confirmReboot(n, slot.Spec)
	case !slot.Draining:
		// The drain is finished or was not needed. The next step is the agent's.
	case attempted && remaining == nil:
		slot.Draining = false
		slot.Since = metav1.NewTime(d.Now)
		activity = "updating " + n.Name
	default:
		d.Drain[n.Name] = slot.Spec.ID
		if attempted {
			activity += " (" + remaining.Error() + ")"
		}
	}

	current := n.State.Spec.Slot
	delivered := current != nil && current.Equal(slot.Spec)
	if !slot.Draining && !accepted && n.State.Name != "" && !delivered {
		d.Slots[n.Name] = slot.Spec
	}

	for _, r := range d.revisionsOf(slot.Spec) {
		r.addActivity(activity, slot.Spec.Purpose == v1alpha1.PurposeJoin || (slot.Spec.Starting && d.overdue[n.Name]))

		if !accepted && !n.healthy() && !slices.Contains(r.AlreadyNotReady, n.Name) {
			r.AlreadyNotReady = append(r.AlreadyNotReady, n.Name)
		}
	}

	d.Status.Slots = append(d.Status.Slots, slot)
	d.slotted[n.Name] = true
}

// rebootRequest returns the ID of the reboot request that n's agent is waiting for the controller
// to confirm. It returns 0 if there is none, or if the update s does not allow a reboot.
func rebootRequest(n *Node, s v1alpha1.SlotSpec) int64 {
	request := n.State.Status.Rollouts[s.Leader()].RebootRequest
	if s.Disruption != v1alpha1.DisruptionReboot || request == n.State.Spec.ConfirmedReboot {
		return 0
	}

	return request
}

// confirmReboot drains n once more, and allows its agent to reboot when the node is empty. Someone
// may have uncordoned the node since the first drain. The result is text for the rollout's status,
// such as "draining node-1 before its reboot".
func (d *decider) confirmReboot(n *Node, s v1alpha1.SlotSpec) string {
	remaining, attempted := d.Drains[s.ID]
	if attempted && remaining == nil {
		d.Reboots[n.Name] = rebootRequest(n, s)
		return "updating " + n.Name
	}

	d.Drain[n.Name] = s.ID

	activity := "draining " + n.Name + " before its reboot"
	if attempted {
		activity += " (" + remaining.Error() + ")"
	}

	return activity
}

// stillWanted reports whether an update that was assigned to n, but has not begun, should still go
// ahead. If the drain has timed out or the agent does not respond, it returns false and moves n to
// the end of the queue.
func (d *decider) stillWanted(slot v1alpha1.Slot, n *Node) bool {
	spec := slot.Spec
	revisions := d.revisionsOf(spec)
	waited := d.Now.Sub(slot.Since.Time)

	isOutdated := func(r *revision) bool {
		lacksAwaited := slices.ContainsFunc(n.Report(r.config).Awaits, func(name string) bool { return !spec.Covers(name) })

		return spec.Rollback != r.reverting() || !slices.Contains(r.candidates(), n) || lacksAwaited
	}

	switch {
	case len(revisions) < len(spec.Revisions), slices.ContainsFunc(revisions, isOutdated):
		return false
	case n.Leaving, spec.Disruption != disruptionOf(revisions):
		return false
	case slot.Draining && waited > deadlineOf(revisions):
		cause := cmp.Or(d.Drains[spec.ID], errors.New("see the controller's log"))
		for _, r := range revisions {
			r.postpone(n.Name, "its drain timed out: "+cause.Error(), d.Now).FailedDrains++
		}

		return false
	case slot.Draining:
		return true
	case spec.Disruption.Drains() && !n.Cordoned:
		return false // someone has uncordoned the node, so pods may have returned
	case waited > acceptTimeout:
		for _, r := range revisions {
			r.postpone(n.Name, "its agent did not respond", d.Now)
		}

		return false
	default:
		return true
	}
}
