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

// sourceName tells the NodeConfigs of this agent from those of an earlier one with another source.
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

// adoptDeleted deals with the NodeConfigs that the host's inventory has, and the source no longer does.
// It must be called only while the catalog is complete.
func (a *agent) adoptDeleted(ctx context.Context) {
	lists, err := a.runner.host.Inventories()
	if err != nil {
		a.env.Log.Error("failed to read the inventory; deleted NodeConfigs may not be pruned", "err", err)
	}

	// In a cluster, the controller confirms a deletion. An empty directory may be a failed mount.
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

// orphansInterval is how often the agent looks whether someone has removed or accepted what it has published.
const orphansInterval = 10 * time.Minute

// publishOrphans reports what deleted NodeConfigs have on the host, if that is known.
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

// publishOrphaned reports what a successful run has found of earlier versions of its NodeConfig.
func (a *agent) publishOrphaned(o outcome) {
	if a.backend.leftovers == nil || o.config == nil || o.Err != nil || o.config.Suspend {
		return
	}

	a.backend.leftovers.SetOrphaned(o.Target, objectList(nodeconfig.Orphaned(o.Last())))

	// After a rename, the new NodeConfig takes over what the old one has left.
	if isNew := a.reporter.history[o.Target].applied != o.revision(); isNew && a.hasOrphans {
		a.inventoried = false
	}
}

// recordPruneSettings keeps a NodeConfig that no longer asks for pruning from being pruned when it is deleted,
// and accepts its orphaned objects if it asks for that.
func (a *agent) recordPruneSettings(ctx context.Context, c *nodeconfig.Config) {
	if a.settings.DryRun || a.runner.rootErr != nil {
		return
	}

	// Also during shutdown: the NodeConfig may be deleted before the next agent sees it.
	ctx = context.WithoutCancel(ctx)

	err := a.runner.host.RecordPruneOptOut(ctx, c)
	if err == nil && c.KeepOrphaned {
		err = a.runner.host.KeepOrphaned(ctx, c.Name)
		a.inventoried = false // so that the rest is published
	}

	if err != nil {
		a.env.Log.Error("failed to update the inventory", "target", c.Name, "err", err)
	}
}

// release reports the orphaned objects of a deleted NodeConfig once.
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

// removeTombstone forgets a deleted NodeConfig once it is pruned.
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
