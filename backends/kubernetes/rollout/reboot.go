package rollout

import (
	"fmt"

	"github.com/tlspu/keel/api/v1alpha1"
)

func (r *revision) reboots() bool { return r.spec().Disruption == v1alpha1.DisruptionReboot }

// sharableSlot returns the slot of a node if r can have its reboot too, or nil. A grant can grow until it
// is delivered, which is after the drain.
func (p planner) sharableSlot(r *revision, n *Node) *v1alpha1.Slot {
	if !r.reboots() || r.reverting() || isKata(r.NodeConfig) || !p.slotted[n.Name] {
		return nil
	}

	for i, slot := range p.Status.Slots {
		g := slot.Grant
		canGrow := slot.NodeUID == n.UID && slot.Draining && !g.Revoked && !isKata(g.NodeConfig)
		isAlike := g.Disruption == v1alpha1.DisruptionReboot && !g.Rollback && g.Purpose != v1alpha1.PurposeJoin

		if canGrow && isAlike && !g.Covers(r.NodeConfig) {
			return &p.Status.Slots[i]
		}
	}

	return nil
}

// awaitOtherReboots gives an agent the time to report on the NodeConfigs that were edited together with r.
func (p planner) awaitOtherReboots(r *revision, n *Node) error {
	if !r.reboots() || r.reverting() || p.Now.Sub(r.ObservedTime.Time) >= acceptTimeout {
		return nil
	}

	for _, nc := range p.unreported(n) {
		if nc.Spec.Rollout.Disruption == v1alpha1.DisruptionReboot {
			return fmt.Errorf("the agent on %s has not reported on %s, which may share the reboot", n.Name, nc.Name)
		}
	}

	return nil
}
