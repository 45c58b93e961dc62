package rollout

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
)

func (r *revision) reboots() bool { return r.spec().Disruption == v1alpha1.DisruptionReboot }

// checkBootable returns an error if a revision would reboot a node, and so activate OS patches that have already failed
// on another node. The host's own updater installs such patches, and a NodeConfig with the reboot handler rolls them
// out. The patches count as failed if that rollout has halted.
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

// bootsPatches reports whether the NodeConfig uses the reboot handler, which reboots a node to activate the OS patches
// that the host's own updater has installed.
func (r *revision) bootsPatches() bool {
	const handler = "reboot"

	usesHandler := func(resource v1alpha1.Resource) bool { return resource.Type == handler }

	return r.config.Spec.Type == handler || slices.ContainsFunc(r.config.Spec.Resources, usesHandler)
}

// wasLastRebooted reports whether the node's latest update was allowed to reboot it.
func (n *Node) wasLastRebooted() bool {
	for name := range n.State.Status.Rollouts {
		if g := n.State.AcceptedSlot(name); g.ID == n.State.Status.AcceptedSlotID {
			return g.Disruption == v1alpha1.DisruptionReboot
		}
	}

	return false
}
