package rollout

import (
	"cmp"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

const (
	// prunedRetention is how long a deleted NodeConfig is remembered after the last node has pruned it. Meanwhile keel
	// rollout status can report the success, and an agent that is late can still ask for a slot.
	prunedRetention = 10 * time.Minute
	// maxTombstoneAge is how long a deleted NodeConfig is remembered while a node may still need to prune it, for example
	// because the node is down.
	maxTombstoneAge = 30 * 24 * time.Hour
)

// PrunesOnDeletion reports whether deleting a NodeConfig with its current spec would prune it from the nodes.
func PrunesOnDeletion(nc *v1alpha1.NodeConfig) bool {
	return nc.Spec.Prune && !nc.Spec.Suspend && nc.Spec.Mode != v1alpha1.ModeAudit
}

// Vanished returns the NodeConfigs that had spec.prune set and are now missing from c.Configs. It
// omits those that the controller has already confirmed as deleted.
func (c Cluster) Vanished() (vanished []v1alpha1.Prunable) {
	for _, p := range c.Policy.Status.Prunable {
		if p.DeletionTime == nil && !c.hasConfig(p.Name) {
			vanished = append(vanished, p)
		}
	}

	return vanished
}

func (c Cluster) hasConfig(name string) bool {
	return slices.ContainsFunc(c.Configs, func(nc v1alpha1.NodeConfig) bool { return nc.Name == name })
}

// collectTombstones arranges the cleanup after deleted NodeConfigs. It remembers each NodeConfig
// with spec.prune in Status.Prunable. Once one is deleted, it adds an empty stand-in (a tombstone)
// to d.Configs, whose rollout removes what the NodeConfig had installed.
func (d *decider) collectTombstones() {
	// A node prunes a deleted NodeConfig only when it gets a slot for the tombstone, so it never
	// mistakes an empty API server for a request to prune.
	var prunable []v1alpha1.Prunable

	for _, nc := range d.Configs {
		if PrunesOnDeletion(&nc) {
			prunable = append(prunable, v1alpha1.Prunable{
				Name:         nc.Name,
				UID:          nc.UID,
				CreationTime: nc.CreationTimestamp,
				Rollout:      nc.Spec.Rollout,
			})
		}
	}

	var tombstones []v1alpha1.NodeConfig

	for _, p := range d.Policy.Status.Prunable {
		onPurpose, known := d.Deletions[p.UID]
		if onPurpose {
			p.DeletionTime = cmp.Or(p.DeletionTime, new(metav1.NewTime(d.Now)))
		}

		tombstone := v1alpha1.Tombstone(p.Name, p.UID, p.Rollout)
		if p.DeletionTime != nil {
			p.PrunedTime = d.prunedTime(tombstone, p.PrunedTime)
		}

		switch {
		case d.hasConfig(p.Name), known && !onPurpose:
		case p.DeletionTime == nil:
			prunable = append(prunable, p)
		case !d.hasExpired(p):
			prunable = append(prunable, p)
			tombstones = append(tombstones, *tombstone)
		}
	}

	slices.SortFunc(prunable, func(a, b v1alpha1.Prunable) int { return cmp.Compare(a.Name, b.Name) })

	d.Status.Prunable = prunable
	d.Configs = slices.Concat(d.Configs, tombstones)
}

// prunedTime returns when all nodes had finished cleaning up after a deleted NodeConfig: recorded
// if that is set, and otherwise now. It returns nil while any node may still have to clean up.
func (d *decider) prunedTime(tombstone *v1alpha1.NodeConfig, recorded *metav1.Time) *metav1.Time {
	mayNeedIt := func(n *Node) bool { return n.Report(tombstone).Phase != "" || !n.Ready || n.AgentDown }
	if slices.ContainsFunc(d.Nodes, mayNeedIt) {
		return nil
	}

	return cmp.Or(recorded, new(metav1.NewTime(d.Now)))
}

// hasExpired reports whether the record of a deleted NodeConfig can be dropped.
func (d *decider) hasExpired(p v1alpha1.Prunable) bool {
	isLongPruned := p.PrunedTime != nil && d.Now.Sub(p.PrunedTime.Time) > prunedRetention

	return isLongPruned || d.Now.Sub(p.DeletionTime.Time) > maxTombstoneAge
}
