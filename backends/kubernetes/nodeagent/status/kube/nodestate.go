package kube

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// maxEntries is the maximum number of entries in a NodeState, as in its CRD.
const maxEntries = 1000

// state caches this node's NodeState.
type state struct {
	synced   bool                // the initial list is complete
	object   *v1alpha1.NodeState // the newest version from the watch or a write, if any
	version  string              // the last known resourceVersion, also after a deletion
	lost     int                 // number of deletions
	required bool                // it must exist even without entries
}

func (s *state) configs() map[string]v1alpha1.NodeStatus {
	if s.object == nil {
		return nil
	}
	return s.object.Status.Configs
}

// onNodeState handles a watch event.
func (r *Store) onNodeState(s *v1alpha1.NodeState, synced bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.checkEpoch()

	if s != nil {
		r.adopt(s)
		if _, open := s.OpenSlot(); open && r.opts.OnSlot != nil {
			r.opts.OnSlot()
		}
	} else if r.opts.Mode == ModeNode || r.state.object != nil {
		r.invalidate()
	}

	r.state.synced = r.state.synced || synced
	r.wakeups.Notify()
}

// adopt caches s unless a newer version is cached, since the watch lags behind write
// responses.
func (r *Store) adopt(s *v1alpha1.NodeState) {
	if r.state.object == nil || !kubeclient.Newer(r.state.version, s.ResourceVersion) {
		s.ManagedFields = nil
		r.state.object = s
		r.state.version = s.ResourceVersion
	}
}

// invalidate forgets which statuses were sent, after the NodeState was deleted or etcd
// was restored.
func (r *Store) invalidate() {
	r.state.object = nil
	r.state.lost++

	for name, s := range r.updates {
		if r.opts.Mode == ModeMap && s.sent {
			delete(r.updates, name) // the cache is authoritative again
		}

		s.sent = false
	}
}

// staleOwner reports whether the NodeState is owned by an earlier Node of the same name,
// whose entries no longer apply.
func (r *Store) staleOwner() bool {
	uid := r.opts.Cache.NodeUID()
	if uid == "" || r.state.object == nil {
		return false
	}

	isThisNode := func(o metav1.OwnerReference) bool { return o.Kind == "Node" && o.UID == uid }
	return !slices.ContainsFunc(r.state.object.OwnerReferences, isThisNode)
}

// changes returns the entries to write, and nil for the entries to remove.
func (r *Store) changes() map[string]*v1alpha1.NodeStatus {
	changes := map[string]*v1alpha1.NodeStatus{}
	existing := r.state.configs()
	foreign := r.staleOwner()

	for name := range existing {
		rewritten := r.updates[name] != nil && r.opts.Mode == ModeNode
		if (foreign && !rewritten) || r.opts.Cache.Absent(name) {
			changes[name] = nil
		}
	}

	if r.opts.Mode != ModeNode {
		return changes
	}

	room := maxEntries - len(existing) + len(changes)

	oldestFirst := slices.SortedFunc(maps.Keys(r.updates), func(a, b string) int {
		return cmp.Or(r.updates[a].due.Compare(r.updates[b].due), cmp.Compare(a, b))
	})
	for _, name := range oldestFirst {
		s := r.updates[name]
		_, replaces := existing[name]
		cached, ok := r.opts.Cache.Metadata(name)

		switch {
		case !ok || cached.UID != s.uid:
			delete(r.updates, name) // it was deleted or recreated
		case s.sent:
			continue
		case replaces:
			changes[name] = &s.status
		case room > 0:
			changes[name] = &s.status
			room--
		default:
			r.withhold(name, s)
		}
	}

	return changes
}

// sendState writes all queued statuses to the NodeState, creating or adopting it as
// needed.
func (r *Store) sendState(ctx context.Context) (rest time.Duration, err error) {
	r.sending.Lock()
	defer r.sending.Unlock()

	r.mu.Lock()
	r.checkEpoch()
	now := r.state
	changes := r.changes()
	rollouts := r.rolloutChanges()
	orphaned := r.orphanedChanges()
	foreign := r.staleOwner()
	r.mu.Unlock()

	status := map[string]any{}
	if len(changes) > 0 {
		status["configs"] = changes
	}
	if len(rollouts) > 0 {
		status["rollouts"] = rollouts
	}
	if len(orphaned) > 0 {
		status["orphaned"] = orphaned
	}

	isMissing := now.required && now.object == nil
	if !now.synced || (len(status) == 0 && !foreign && !isMissing) {
		return time.Hour, nil // until woken by the watch or Enqueue
	}

	owner := r.opts.Cache.NodeUID()
	if now.object == nil && owner == "" {
		return time.Second, nil // the Node has not synced, or was deleted
	}

	s, err := r.writeState(ctx, now.object, owner, status)
	r.opts.OnWrite(kubeclient.OutcomeOf(err))

	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case len(rollouts) > 0 && apierrors.IsConflict(err):
		return time.Second, nil // until the watch delivers the newer version
	case err != nil && !kubeclient.IsObjectNotFound(err):
		return 0, err
	case r.state.lost != now.lost: // deleted while the request was in flight
		return 0, nil
	case err != nil:
		r.invalidate()
		return 0, nil
	}

	r.adopt(s)

	if kubeclient.Newer(now.version, s.ResourceVersion) {
		r.opts.Client.Relist()
	}
	if len(status) == 0 && r.staleOwner() {
		return 0, fmt.Errorf("NodeState %s is still owned by a deleted Node", r.opts.Node)
	}

	for name, own := range r.updates {
		if now.object != nil && changes[name] == &own.status {
			own.sent = true
			own.err = nil
		}
	}

	return 0, nil
}

// writeState makes one request: it creates the NodeState if current is nil, patches the
// changed entries if there are any, and otherwise updates the owner.
func (r *Store) writeState(
	ctx context.Context,
	current *v1alpha1.NodeState,
	owner types.UID,
	status map[string]any,
) (*v1alpha1.NodeState, error) {
	s := &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{
		Name:            r.opts.Node,
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: r.opts.Node, UID: owner}},
	}}

	if current == nil {
		return s, r.opts.Client.Create(ctx, s)
	}

	send := r.opts.Client.PatchStatus
	patch := map[string]any{"status": status}
	if status["rollouts"] != nil { // a late request must not hide that the node is updating
		patch["metadata"] = map[string]any{"resourceVersion": current.ResourceVersion}
	}

	if len(status) == 0 {
		s.UID = current.UID // a precondition
		send = r.opts.Client.Patch
		patch = map[string]any{"metadata": s.ObjectMeta}
	}

	data, err := json.Marshal(patch)
	if err != nil {
		return nil, err
	}

	return s, send(ctx, s, client.RawPatch(types.MergePatchType, data))
}
