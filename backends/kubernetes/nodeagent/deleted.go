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

// adoptDeleted cleans up after NodeConfigs that were applied to this host and have since been
// deleted. If one had spec.prune set, adoptDeleted adds an empty stand-in whose run removes its
// files, packages and so on. Otherwise it reports them as orphaned.
//
// Call it only once all existing NodeConfigs are loaded; see catalog.incomplete.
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
		case a.catalog.entries[list.Name].document != nil:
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
		if a.catalog.entries[name].document != nil {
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
	if a.backend.leftovers == nil || o.document == nil || o.Err != nil || o.document.Suspend {
		return
	}

	a.backend.leftovers.SetOrphaned(o.Target, objectList(nodeconfig.Orphaned(o.Last())))

	// A new revision may have taken over the objects of a deleted NodeConfig, as happens after a rename. Make the next
	// sync list the orphaned objects again.
	if isNew := a.reporter.history[o.Target].applied != o.revision(); isNew && a.hasOrphans {
		a.inventoried = false
	}
}

// recordPruneSettings saves on the host that the user wants to keep what d has installed. It does
// so at once, because d may be deleted before its next run. There are two such settings: spec.prune
// is turned off, or v1alpha1.KeepAnnotation accepts the resources that d no longer declares.
func (a *agent) recordPruneSettings(ctx context.Context, d *nodeconfig.Document) {
	if a.settings.DryRun || a.runner.rootErr != nil {
		return
	}

	// Write this even during shutdown, because the NodeConfig may be deleted before the next agent sees it.
	ctx = context.WithoutCancel(ctx)

	err := a.runner.host.RecordPruneOptOut(ctx, d)
	if err == nil && d.KeepOrphaned {
		err = a.runner.host.KeepOrphaned(ctx, d.Name)
		a.inventoried = false // the next sync publishes the remaining orphaned objects
	}

	if err != nil {
		a.env.Log.Error("failed to update the inventory", "target", d.Name, "err", err)
	}
}

// release marks the files, packages and other resources of a deleted NodeConfig as orphaned, and
// leaves them on the host. It reports them once, in the log and in an Event.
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

// removeTombstone forgets a deleted NodeConfig, both in memory and on the host, if o is the run
// that finished removing what the NodeConfig had installed. Otherwise it does nothing.
func (a *agent) removeTombstone(ctx context.Context, o outcome) {
	current := a.catalog.entries[o.Target].document

	ranTombstone := current != nil && current.Deleted && current == o.document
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
