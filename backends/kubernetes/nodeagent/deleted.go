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

	a.publishAbandoned(ctx)
}

// abandonedInterval is how often the agent looks whether someone has removed or accepted what it has published.
const abandonedInterval = 10 * time.Minute

// publishAbandoned reports what deleted NodeConfigs have on the host, if that is known.
func (a *agent) publishAbandoned(ctx context.Context) {
	if a.backend.leftovers == nil {
		return
	}

	a.abandonedTime = a.env.Now()

	lists, listErr := a.runner.host.Inventories()
	names, remainsErr := a.runner.host.PrunedWithRemains()

	if errors.Join(listErr, remainsErr, a.catalog.incomplete()) != nil {
		return
	}

	for _, list := range lists {
		names = append(names, list.Name)
	}

	abandoned := map[string]v1alpha1.ObjectList{}

	for _, name := range names {
		if a.catalog.entries[name].config != nil {
			continue
		}

		if labels := a.runner.host.Abandoned(ctx, name); len(labels) > 0 {
			abandoned[name] = objectList(labels)
		}
	}

	a.hasAbandoned = len(abandoned) > 0
	a.backend.leftovers.SetAbandoned(abandoned)
}

func objectList(labels []string) v1alpha1.ObjectList {
	return v1alpha1.ObjectList(nodeconfig.Truncate(handler.Listed(labels), v1alpha1.MaxMessage))
}

// publishLeftBehind reports what a successful run has found of earlier versions of its NodeConfig.
func (a *agent) publishLeftBehind(o outcome) {
	if a.backend.leftovers == nil || o.config == nil || o.Err != nil || o.config.Suspend {
		return
	}

	a.backend.leftovers.SetLeftBehind(o.Target, objectList(nodeconfig.LeftBehind(o.Last())))

	// After a rename, the new NodeConfig takes over what the old one has left.
	if isNew := a.reporter.history[o.Target].applied != o.revision(); isNew && a.hasAbandoned {
		a.inventoried = false
	}
}

// disown keeps a NodeConfig that no longer asks for pruning from being pruned when it is deleted.
func (a *agent) disown(ctx context.Context, c *nodeconfig.Config) {
	if a.settings.DryRun || a.runner.rootErr != nil {
		return
	}

	// Also during shutdown: the NodeConfig may be deleted before the next agent sees it.
	ctx = context.WithoutCancel(ctx)

	if err := a.runner.host.Disown(ctx, c); err != nil {
		a.env.Log.Error("failed to update the inventory", "target", c.Name, "err", err)
	}
}

// release reports once what a deleted NodeConfig leaves behind.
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
		message := nodeconfig.Truncate(leftBehindPrefix+handler.Listed(labels), v1alpha1.MaxMessage)

		a.env.Log.Warn("a deleted NodeConfig has left changes behind", "target", list.Name, "objects", labels)
		a.backend.event(list.Name, list.Owner.UID, corev1.EventTypeWarning, eventLeftBehind, message)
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
	a.publishAbandoned(ctx)
}
