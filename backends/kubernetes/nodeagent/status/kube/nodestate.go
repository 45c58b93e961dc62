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
	lost     int                 // number of calls to invalidate
	required bool                // create the NodeState even if there is nothing to report
}

func (s *state) configs() map[string]v1alpha1.NodeStatus {
	if s.object == nil {
		return nil
	}
	return s.object.Status.Configs
}

// onNodeState caches the NodeState that the watch has delivered, which is nil if there is none. It calls Options.OnSlot
// if the controller offers the node permission to update.
func (st *Store) onNodeState(s *v1alpha1.NodeState, synced bool) {
	st.mu.Lock()
	defer st.mu.Unlock()

	st.checkEpoch()

	if s != nil {
		st.adopt(s)
		if _, open := s.OpenSlot(); open && st.opts.OnSlot != nil {
			st.opts.OnSlot()
		}
	} else if st.opts.Mode == ModeNode || st.state.object != nil {
		st.invalidate()
	}

	st.state.synced = st.state.synced || synced
	st.wakeups.Notify()
}

// adopt caches a NodeState unless a newer version is already cached. That can happen because watch events arrive later
// than the responses to writes.
func (st *Store) adopt(s *v1alpha1.NodeState) {
	if st.state.object == nil || !kubeclient.Newer(st.state.version, s.ResourceVersion) {
		s.ManagedFields = nil
		st.state.object = s
		st.state.version = s.ResourceVersion
	}
}

// invalidate drops the cached NodeState and forgets which statuses were sent. It is called after the NodeState was
// deleted or etcd was restored.
func (st *Store) invalidate() {
	st.state.object = nil
	st.state.lost++

	for name, s := range st.updates {
		if st.opts.Mode == ModeMap && s.sent {
			delete(st.updates, name) // the cache is authoritative again
		}

		s.sent = false
	}
}

// staleOwner reports whether the NodeState is owned by an earlier Node of the same name,
// whose entries no longer apply.
func (st *Store) staleOwner() bool {
	uid := st.opts.Cache.NodeUID()
	if uid == "" || st.state.object == nil {
		return false
	}

	isThisNode := func(o metav1.OwnerReference) bool { return o.Kind == "Node" && o.UID == uid }
	return !slices.ContainsFunc(st.state.object.OwnerReferences, isThisNode)
}

// changes returns the patch for status.configs of the NodeState: the entries to write, and a nil value for each entry
// to remove. It withholds new entries for which the NodeState has no room.
func (st *Store) changes() map[string]*v1alpha1.NodeStatus {
	changes := map[string]*v1alpha1.NodeStatus{}
	existing := st.state.configs()
	foreign := st.staleOwner()

	for name := range existing {
		rewritten := st.updates[name] != nil && st.opts.Mode == ModeNode
		if (foreign && !rewritten) || st.opts.Cache.Absent(name) {
			changes[name] = nil
		}
	}

	if st.opts.Mode != ModeNode {
		return changes
	}

	room := maxEntries - len(existing) + len(changes)

	oldestFirst := slices.SortedFunc(maps.Keys(st.updates), func(a, b string) int {
		return cmp.Or(st.updates[a].due.Compare(st.updates[b].due), cmp.Compare(a, b))
	})
	for _, name := range oldestFirst {
		s := st.updates[name]
		_, replaces := existing[name]
		cached, ok := st.opts.Cache.Metadata(name)

		switch {
		case !ok || cached.UID != s.uid:
			delete(st.updates, name) // it was deleted or recreated
		case s.sent:
			continue
		case replaces:
			changes[name] = &s.status
		case room > 0:
			changes[name] = &s.status
			room--
		default:
			st.withhold(name, s)
		}
	}

	return changes
}

// sendState makes at most one request to bring the NodeState up to date with the queued statuses, rollout reports and
// orphaned objects. It creates the NodeState if that is missing, and replaces an owner reference to an earlier Node. It
// returns how long the caller may sleep before the next call.
func (st *Store) sendState(ctx context.Context) (rest time.Duration, err error) {
	st.sending.Lock()
	defer st.sending.Unlock()

	st.mu.Lock()
	st.checkEpoch()
	now := st.state
	changes := st.changes()
	rollouts := st.rolloutChanges()
	orphaned := st.orphanedChanges()
	foreign := st.staleOwner()
	st.mu.Unlock()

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

	owner := st.opts.Cache.NodeUID()
	if now.object == nil && owner == "" {
		return time.Second, nil // the Node has not synced, or was deleted
	}

	s, err := st.writeState(ctx, now.object, owner, status)
	st.opts.OnWrite(kubeclient.OutcomeOf(err))

	st.mu.Lock()
	defer st.mu.Unlock()

	switch {
	case len(rollouts) > 0 && apierrors.IsConflict(err):
		return time.Second, nil // until the watch delivers the newer version
	case err != nil && !kubeclient.IsObjectNotFound(err):
		return 0, err
	case st.state.lost != now.lost: // deleted while the request was in flight
		return 0, nil
	case err != nil:
		st.invalidate()
		return 0, nil
	}

	st.adopt(s)

	if kubeclient.Newer(now.version, s.ResourceVersion) {
		st.opts.Client.Relist()
	}
	if len(status) == 0 && st.staleOwner() {
		return 0, fmt.Errorf("NodeState %s is still owned by a deleted Node", st.opts.Node)
	}

	for name, own := range st.updates {
		if now.object != nil && changes[name] == &own.status {
			own.sent = true
			own.err = nil
		}
	}

	return 0, nil
}

// writeState makes one request to update this node's NodeState. If current is nil, it creates the
// NodeState. Otherwise it merges status into the NodeState's status or, if status is empty, sets
// the owner reference to the Node with the UID owner.
func (st *Store) writeState(
	ctx context.Context,
	current *v1alpha1.NodeState,
	owner types.UID,
	status map[string]any,
) (*v1alpha1.NodeState, error) {
	s := &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{
		Name:            st.opts.Node,
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: st.opts.Node, UID: owner}},
	}}

	if current == nil {
		return s, st.opts.Client.Create(ctx, s)
	}

	send := st.opts.Client.PatchStatus
	patch := map[string]any{"status": status}
	if status["rollouts"] != nil { // conditional, so that a delayed request cannot overwrite the phase Updating
		patch["metadata"] = map[string]any{"resourceVersion": current.ResourceVersion}
	}

	if len(status) == 0 {
		s.UID = current.UID // the patch fails if the NodeState was recreated
		send = st.opts.Client.Patch
		patch = map[string]any{"metadata": s.ObjectMeta}
	}

	data, err := json.Marshal(patch)
	if err != nil {
		return nil, err
	}

	return s, send(ctx, s, client.RawPatch(types.MergePatchType, data))
}
