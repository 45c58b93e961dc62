package kube

import (
	"maps"

	"github.com/tlspu/keel/api/v1alpha1"
)

// SetLeftBehind queues what a NodeConfig has left on the node. An empty list removes its entry.
func (r *Store) SetLeftBehind(name string, objects v1alpha1.ObjectList) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.leftBehind[name] = objects
	r.wakeups.Notify()
}

// SetAbandoned queues what all deleted NodeConfigs have left on the node, by their names.
func (r *Store) SetAbandoned(all map[string]v1alpha1.ObjectList) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.abandoned = all
	r.wakeups.Notify()
}

// leftBehindChanges returns the entries to write, and nil for those to remove. One that an earlier agent
// has written stays until this one knows better.
func (r *Store) leftBehindChanges() map[string]*v1alpha1.ObjectList {
	var published map[string]v1alpha1.ObjectList
	if r.state.object != nil {
		published = r.state.object.Status.LeftBehind
	}

	maps.DeleteFunc(r.leftBehind, func(name string, _ v1alpha1.ObjectList) bool { return r.opts.Cache.Absent(name) })

	wanted := map[string]v1alpha1.ObjectList{}
	for name := range published {
		if r.abandoned != nil && r.opts.Cache.Absent(name) {
			wanted[name] = ""
		}
	}

	maps.Copy(wanted, r.abandoned)
	maps.Copy(wanted, r.leftBehind)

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
