package kube

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// maxEntries is the maximum number of entries in a NodeState, as in its CRD.
const maxEntries = 1000

// state is the known state of the NodeState.
type state struct {
	synced  bool                // it was read, if it exists
	object  *v1alpha1.NodeState // the newest from the watch or an answer; nil: none
	version string              // the last known resourceVersion, also after a deletion
	lost    int                 // number of deletions
}

func (s *state) configs() map[string]v1alpha1.NodeStatus {
	if s.object == nil {
		return nil
	}
	return s.object.Status.Configs
}

// onNodeState stores what the watch shows.
func (r *Store) onNodeState(s *v1alpha1.NodeState, synced bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkEpoch()
	if s == nil {
		r.invalidate()
	} else {
		r.adopt(s)
	}
	r.state.synced = r.state.synced || synced
	r.wake()
}

// adopt stores a NodeState from the watch or an answer. It ignores an older one than
// the known one, because the watch is later than the answer.
func (r *Store) adopt(s *v1alpha1.NodeState) {
	if r.state.object == nil || !kubeclient.Newer(r.state.version, s.ResourceVersion) {
		s.ManagedFields = nil
		r.state.object, r.state.version = s, s.ResourceVersion
	}
}

// invalidate records that what was sent does not exist any more: the NodeState was deleted, by
// a person or by the garbage collector after its Node, or the server was restored.
func (r *Store) invalidate() {
	r.state.object = nil
	r.state.lost++
	for name, s := range r.updates {
		if r.o.Mode == ModeMap && s.sent {
			delete(r.updates, name) // the watch shows what the server has
		}
		s.sent = false
	}
}

// staleOwner reports whether the NodeState belongs to a Node that no longer exists. Entries
// that this agent did not write come from another machine then.
func (r *Store) staleOwner() bool {
	uid := r.o.Cache.NodeUID()
	return uid != "" && r.state.object != nil && !slices.ContainsFunc(r.state.object.OwnerReferences, func(o metav1.OwnerReference) bool {
		return o.Kind == "Node" && o.UID == uid
	})
}

// changes returns the entries to write, and nil for the entries to remove.
func (r *Store) changes() map[string]*v1alpha1.NodeStatus {
	changes, existing, foreign := map[string]*v1alpha1.NodeStatus{}, r.state.configs(), r.staleOwner()
	for name := range existing {
		if foreign && r.updates[name] == nil || r.o.Cache.Absent(name) {
			changes[name] = nil
		}
	}
	room := maxEntries - len(existing) + len(changes)
	for _, name := range slices.SortedFunc(maps.Keys(r.updates), func(a, b string) int {
		return cmp.Or(r.updates[a].due.Compare(r.updates[b].due), cmp.Compare(a, b))
	}) {
		s := r.updates[name]
		_, has := existing[name]
		if k, ok := r.o.Cache.Metadata(name); !ok || k.UID != s.uid {
			delete(r.updates, name) // it was deleted or recreated
		} else if !s.sent && (has || room > 0) {
			changes[name] = &s.status
			if !has {
				room--
			}
		} else if !s.sent {
			r.withhold(name, s)
		}
	}
	return changes
}

// sendState takes the next step, see run: it creates the NodeState, sends everything that
// waits in one patch, or makes the current Node the owner.
func (r *Store) sendState(ctx context.Context) (rest time.Duration, err error) {
	r.mu.Lock()
	r.checkEpoch()
	now, changes, foreign := r.state, r.changes(), r.staleOwner()
	r.mu.Unlock()
	if !now.synced || len(changes) == 0 && !foreign {
		return time.Hour, nil // the watch and Report wake it
	}
	owner := r.o.Cache.NodeUID()
	if now.object == nil && owner == "" {
		return time.Second, nil // the Node has not synced, or was deleted
	}
	s, err := r.writeState(ctx, now.object, owner, changes)
	r.o.OnWrite(kubeclient.OutcomeOf(err))

	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err != nil && !kubeclient.IsObjectNotFound(err):
		return 0, err
	case r.state.lost != now.lost: // the answer is about one that was deleted since
		return 0, nil
	case err != nil:
		r.invalidate()
		return 0, nil
	}
	r.adopt(s)
	if kubeclient.Newer(now.version, s.ResourceVersion) {
		r.o.Client.Relist()
	}
	if len(changes) == 0 && r.staleOwner() {
		return 0, fmt.Errorf("NodeState %s is still owned by a deleted Node", r.o.Node)
	}
	for name, own := range r.updates {
		if now.object != nil && changes[name] == &own.status {
			own.sent, own.err = true, nil
		}
	}
	return 0, nil
}

// writeState makes one request: it creates the NodeState if current is nil, patches the
// changed entries if there are any, and otherwise updates the owner.
func (r *Store) writeState(ctx context.Context, current *v1alpha1.NodeState, owner types.UID, changes map[string]*v1alpha1.NodeStatus) (*v1alpha1.NodeState, error) {
	s := &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{
		Name:            r.o.Node,
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: r.o.Node, UID: owner}},
	}}
	if current == nil {
		return s, r.o.Client.Create(ctx, s)
	}
	send, patch := r.o.Client.PatchStatus, map[string]any{"status": map[string]any{"configs": changes}}
	if len(changes) == 0 {
		s.UID = current.UID // a precondition
		send, patch = r.o.Client.Patch, map[string]any{"metadata": s.ObjectMeta}
	}
	data, err := json.Marshal(patch)
	if err != nil {
		return nil, err
	}
	return s, send(ctx, s, client.RawPatch(types.MergePatchType, data))
}
