package kube

import (
	"maps"

	"github.com/tlspu/keel/api/v1alpha1"
)

// SetOrphaned queues a write of the objects that a NodeConfig no longer declares, but that are still on the node. An
// empty list removes its entry.
func (st *Store) SetOrphaned(name string, objects v1alpha1.ObjectList) {
	st.mu.Lock()
	defer st.mu.Unlock()

	st.orphaned[name] = objects
	st.wakeups.Notify()
}

// SetOrphanedByDeletion queues a write of the objects that deleted NodeConfigs still have on the node, by NodeConfig
// name.
func (st *Store) SetOrphanedByDeletion(all map[string]v1alpha1.ObjectList) {
	st.mu.Lock()
	defer st.mu.Unlock()

	st.orphanedByDeletion = all
	st.wakeups.Notify()
}

// orphanedChanges returns the patch for status.orphaned: the entries to write, and a nil value for each entry to
// remove. An entry that an earlier agent has written is kept until this agent has a result for that NodeConfig.
func (st *Store) orphanedChanges() map[string]*v1alpha1.ObjectList {
	var published map[string]v1alpha1.ObjectList
	if st.state.object != nil {
		published = st.state.object.Status.Orphaned
	}

	maps.DeleteFunc(st.orphaned, func(name string, _ v1alpha1.ObjectList) bool { return st.opts.Cache.Absent(name) })

	wanted := map[string]v1alpha1.ObjectList{}
	for name := range published {
		if st.orphanedByDeletion != nil && st.opts.Cache.Absent(name) {
			wanted[name] = ""
		}
	}

	maps.Copy(wanted, st.orphanedByDeletion)
	maps.Copy(wanted, st.orphaned)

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
