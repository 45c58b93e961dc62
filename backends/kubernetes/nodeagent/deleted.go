package nodeagent

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/handler"
)

// sourceName identifies the agent's source, such as "kubernetes" or "dir:/etc/keel/nodeconfigs". It distinguishes this
// agent's NodeConfigs from those that an earlier agent applied from another source.
func (s settings) sourceName() string {
	if s.Source != sourceDir {
		return s.Source
	}

	dir, err := filepath.Abs(s.ConfigDir)
	if err != nil {
		dir = s.ConfigDir
	}

	return s.Source + ":" + dir
}

// adoptDeleted cleans up after the NodeConfigs that were applied to the host, but are no longer in the source. If such
// a NodeConfig asked for pruning, adoptDeleted adds a tombstone to the catalog: a stand-in whose run removes the
// NodeConfig's objects. Otherwise it reports the objects as orphaned. Call it only while catalog.incomplete returns
// nil.
func (a *agent) adoptDeleted(ctx context.Context) {
	lists, err := a.runner.host.Inventories()
	if err != nil {
		a.env.Log.Error("failed to read the inventory; deleted NodeConfigs may not be pruned", "err", err)
	}

	// Prune only if the deletion is credible. In a cluster, the controller confirms it. A directory without any
	// NodeConfig may just be a mount that has failed.
	inCluster := a.backend.coordinator != nil
	trusted := inCluster || a.catalog.hasDocuments()

	for _, list := range lists {
		switch {
		case a.catalog.entries[list.Name].config != nil:
		case !list.Owner.Prune:
			a.release(ctx, list)
		case trusted:
			a.env.Log.Info("pruning a deleted NodeConfig", "target", list.Name)
			a.catalog.add(nodeconfig.Tombstone(list, inCluster))
		default:
			a.env.Log.Warn("not pruning, because the directory has no NodeConfig at all; use keel node prune",
				"target", list.Name)
		}
	}

	a.publishOrphans(ctx)
}

// orphansInterval is how often the agent checks whether the orphaned objects that it has published are still orphaned.
// An operator may have removed or accepted them on the host.
const orphansInterval = 10 * time.Minute

// publishOrphans publishes the objects that deleted NodeConfigs have left on the host. It does nothing if the inventory
// is unreadable or the catalog is incomplete.
func (a *agent) publishOrphans(ctx context.Context) {
	if a.backend.leftovers == nil {
		return
	}

	a.orphansTime = a.env.Now()

	lists, listErr := a.runner.host.Inventories()
	names, keptErr := a.runner.host.PartlyPruned()

	if errors.Join(listErr, keptErr, a.catalog.incomplete()) != nil {
		return
	}

	for _, list := range lists {
		names = append(names, list.Name)
	}

	orphans := map[string]v1alpha1.ObjectList{}

	for _, name := range names {
		if a.catalog.entries[name].config != nil {
			continue
		}

		if labels := a.runner.host.OrphanedByDeletion(ctx, name); len(labels) > 0 {
			orphans[name] = objectList(labels)
		}
	}

	a.hasOrphans = len(orphans) > 0
	a.backend.leftovers.SetOrphanedByDeletion(orphans)
}

func objectList(labels []string) v1alpha1.ObjectList {
	return v1alpha1.ObjectList(nodeconfig.Truncate(handler.Listed(labels), v1alpha1.MaxMessage))
}

// publishOrphaned publishes the orphaned objects that a successful run has found: those that an earlier version of the
// NodeConfig declared, and the current version does not.
func (a *agent) publishOrphaned(o outcome) {
	if a.backend.leftovers == nil || o.config == nil || o.Err != nil || o.config.Suspend {
		return
	}

	a.backend.leftovers.SetOrphaned(o.Target, objectList(nodeconfig.Orphaned(o.Last())))

	// A new revision may have taken over the objects of a deleted NodeConfig, as happens after a rename. Make the next
	// sync list the orphaned objects again.
	if isNew := a.reporter.history[o.Target].applied != o.revision(); isNew && a.hasOrphans {
		a.inventoried = false
	}
}

// recordPruneSettings applies two settings of a NodeConfig to the inventory, without waiting for a run. If spec.prune
// is no longer set, it records that the NodeConfig must not be pruned after a deletion. If v1alpha1.KeepAnnotation is
// set, the orphaned objects stay on the host and are no longer reported.
func (a *agent) recordPruneSettings(ctx context.Context, c *nodeconfig.Config) {
	if a.settings.DryRun || a.runner.rootErr != nil {
		return
	}

	// Write this even during shutdown, because the NodeConfig may be deleted before the next agent sees it.
	ctx = context.WithoutCancel(ctx)

	err := a.runner.host.RecordPruneOptOut(ctx, c)
	if err == nil && c.KeepOrphaned {
		err = a.runner.host.KeepOrphaned(ctx, c.Name)
		a.inventoried = false // the next sync publishes the remaining orphaned objects
	}

	if err != nil {
		a.env.Log.Error("failed to update the inventory", "target", c.Name, "err", err)
	}
}

// release marks the objects of a deleted NodeConfig as orphaned in the inventory, and reports them in the log and in an
// Event. It does nothing if they are all marked already, so they are reported only once.
func (a *agent) release(ctx context.Context, list *inventory.List) {
	declared := func(e inventory.Entry) bool { return !e.Left }
	if len(list.Entries) > 0 && !slices.ContainsFunc(list.Entries, declared) {
		return
	}

	labels, err := a.runner.host.Release(ctx, list)
	if err != nil && ctx.Err() != nil {
		return // the next agent reports it
	}

	if err != nil {
		a.env.Log.Error("failed to update the inventory", "target", list.Name, "err", err)
	}

	if len(labels) > 0 {
		message := nodeconfig.Truncate(orphanedPrefix+handler.Listed(labels), v1alpha1.MaxMessage)

		a.env.Log.Warn("a deleted NodeConfig has orphaned objects", "target", list.Name, "objects", labels)
		a.backend.event(list.Name, list.Owner.UID, corev1.EventTypeWarning, eventOrphaned, message)
	}
}

// removeTombstone removes the inventory and the catalog entry of a deleted NodeConfig, if the given run has completed
// its pruning.
func (a *agent) removeTombstone(ctx context.Context, o outcome) {
	current := a.catalog.entries[o.Target].config

	ranTombstone := current != nil && current.Deleted && current == o.config
	if !ranTombstone || !o.converged {
		return
	}

	if err := a.runner.host.RemoveInventory(ctx, o.Target); err != nil {
		a.env.Log.Error("failed to update the inventory", "target", o.Target, "err", err)
		return
	}

	a.catalog.remove([]string{o.Target}, a.runner.host)
	a.forget(o.Target)
	a.publishOrphans(ctx)
}
