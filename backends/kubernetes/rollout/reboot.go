package rollout

import (
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/tlspu/keel/api/v1alpha1"
)

func (r *revision) reboots() bool { return r.spec().Disruption == v1alpha1.DisruptionReboot }

// sharableSlot returns the node's existing reboot slot if r can be added to it, so that the node reboots only once.
// Otherwise it returns nil. Revisions can be added until the drain ends and the slot is delivered to the agent.
func (p planner) sharableSlot(r *revision, n *Node) *v1alpha1.Slot {
	if !r.reboots() || r.reverting() || isKata(r.NodeConfig) || !p.slotted[n.Name] {
		return nil
	}

	for i, slot := range p.Status.Slots {
		g := slot.Spec
		canGrow := slot.NodeUID == n.UID && slot.Draining && !g.Revoked && !isKata(g.NodeConfig)
		isAlike := g.Disruption == v1alpha1.DisruptionReboot && !g.Rollback && g.Purpose != v1alpha1.PurposeJoin

		if canGrow && isAlike && !g.Covers(r.NodeConfig) && !slices.ContainsFunc(p.revisionsOf(g), r.skipsOtherChecks) {
			return &p.Status.Slots[i]
		}
	}

	return nil
}

// awaitOtherReboots returns an error while the node's agent has not reported on another NodeConfig that needs a reboot.
// NodeConfigs that were edited together can then share one reboot. The wait ends after acceptTimeout.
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

// skipsOtherChecks reports whether two revisions have different skipChecks. They then cannot share a slot, because a
// single run of the health checks would be too lenient for one of them.
func (r *revision) skipsOtherChecks(other *revision) bool {
	return !sets.New(r.spec().SkipChecks...).Equal(sets.New(other.spec().SkipChecks...))
}

// checkBootable returns an error if r would reboot a node into patches that have already failed on another node. These
// are patches that the host's own updater has installed, and whose rollout through the reboot handler has halted.
func (p planner) checkBootable(r *revision, n *Node) error {
	if !r.reboots() || n.Starting {
		return nil
	}

	for _, other := range p.revisions {
		if other != r && other.halted() && other.bootsPatches() && slices.Contains(other.waiting, n) {
			return fmt.Errorf("%s would boot into the patches that have halted %s: "+
				"retry that rollout first", n.Name, other.NodeConfig)
		}
	}

	return nil
}

// bootsPatches reports whether the NodeConfig uses the reboot handler.
func (r *revision) bootsPatches() bool {
	const handler = "reboot"

	usesHandler := func(resource v1alpha1.Resource) bool { return resource.Type == handler }

	return r.config.Spec.Type == handler || slices.ContainsFunc(r.config.Spec.Resources, usesHandler)
}

// wasLastRebooted reports whether the node's latest slot allowed a reboot.
func (n *Node) wasLastRebooted() bool {
	for name := range n.State.Status.Rollouts {
		if g := n.State.AcceptedSlot(name); g.ID == n.State.Status.AcceptedSlotID {
			return g.Disruption == v1alpha1.DisruptionReboot
		}
	}

	return false
}
