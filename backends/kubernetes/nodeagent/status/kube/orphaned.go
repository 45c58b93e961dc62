package kube

import (
	"maps"

	"github.com/tlspu/keel/api/v1alpha1"
)

// SetOrphaned queues a write of the objects that a NodeConfig no longer declares, but that are still on the node. An
// empty list removes its entry.
func (r *Store) SetOrphaned(name string, objects v1alpha1.ObjectList) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.orphaned[name] = objects
	r.wakeups.Notify()
}

// SetOrphanedByDeletion queues a write of the objects that deleted NodeConfigs still have on the node, by NodeConfig
// name.
func (r *Store) SetOrphanedByDeletion(all map[string]v1alpha1.ObjectList) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.orphanedByDeletion = all
	r.wakeups.Notify()
}

// orphanedChanges returns the entries to write, and nil for those to remove. One that an earlier agent
// has written stays until this one knows better.
func (r *Store) orphanedChanges() map[string]*v1alpha1.ObjectList {
	var published map[string]v1alpha1.ObjectList
	if r.state.object != nil {
		published = r.state.object.Status.Orphaned
	}

	maps.DeleteFunc(r.orphaned, func(name string, _ v1alpha1.ObjectList) bool { return r.opts.Cache.Absent(name) })

	wanted := map[string]v1alpha1.ObjectList{}
	for name := range published {
		if r.orphanedByDeletion != nil && r.opts.Cache.Absent(name) {
			wanted[name] = ""
		}
	}

	maps.Copy(wanted, r.orphanedByDeletion)
	maps.Copy(wanted, r.orphaned)

	changes := map[string]*v1alpha1.ObjectList{}

	for name, objects := range wanted {
		switch _, exists := published[name]; {
		case objects == published[name]:
		case objects == "":
			changes[name] = nil
		case exists, len(published)+len(changes) < maxEntries:
			changes[name] = &objects
		}
	}

	return changes
}
