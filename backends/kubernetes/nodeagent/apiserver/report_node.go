package apiserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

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
	r.Wake()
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
	uid := r.o.NodeUID()
	return uid != "" && r.state.object != nil && !slices.ContainsFunc(r.state.object.OwnerReferences, func(o metav1.OwnerReference) bool {
		return o.Kind == "Node" && o.UID == uid
	})
}

// changes returns the entries to write, and nil for the entries to remove.
func (r *Store) changes() map[string]*v1alpha1.NodeStatus {
	changes, existing, foreign := map[string]*v1alpha1.NodeStatus{}, r.state.configs(), r.staleOwner()
	for name := range existing {
		if foreign && r.updates[name] == nil || r.cluster.configs.lacks(name) {
			changes[name] = nil
		}
	}
	room := maxEntries - len(existing) + len(changes)
	for _, name := range slices.SortedFunc(maps.Keys(r.updates), func(a, b string) int {
		return cmp.Or(r.updates[a].due.Compare(r.updates[b].due), cmp.Compare(a, b))
	}) {
		s := r.updates[name]
		_, has := existing[name]
		if k, ok := r.o.Known(name); !ok || k.UID != s.uid {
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
		return time.Hour, nil // the watch and Report Wake it
	}
	node, client := r.cluster.node, r.cluster.client.Group(v1alpha1.GroupVersion)
	meta := metav1.ObjectMeta{Name: node, OwnerReferences: []metav1.OwnerReference{
		{APIVersion: corev1.SchemeGroupVersion.String(), Kind: "Node", Name: node, UID: r.o.NodeUID()},
	}}
	request, resource, body := client.Patch(types.MergePatchType).Resource("nodestates").Name(node), "nodestates", any(nil)
	verb := "patch"
	switch {
	case now.object == nil && meta.OwnerReferences[0].UID == "":
		return time.Second, nil // its owner is being read, or the Cluster reports that it does not exist
	case now.object == nil:
		verb, request, body = "create", client.Post().Resource("nodestates").SetHeader("Content-Type", "application/json"), &v1alpha1.NodeState{
			TypeMeta: metav1.TypeMeta{APIVersion: v1alpha1.GroupVersion.String(), Kind: "NodeState"}, ObjectMeta: meta,
		}
	case len(changes) > 0:
		request.SubResource("status")
		resource, body = "nodestates/status", map[string]any{"status": map[string]any{"configs": changes}}
	default: // before the garbage collector deletes it; the UID of another NodeState is refused
		meta.UID = now.object.UID
		body = map[string]any{"metadata": meta}
	}
	content, err := json.Marshal(body)
	if err != nil {
		return 0, err
	}
	answer, err := r.write(ctx, request.Body(content), verb, resource, "of "+node)
	s := new(v1alpha1.NodeState)
	if err == nil {
		err = json.Unmarshal(answer, s)
	}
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
		r.cluster.client.Relist()
	}
	if len(changes) == 0 && r.staleOwner() {
		return 0, fmt.Errorf("the NodeState %s did not become the Node's", node)
	}
	for name, own := range r.updates {
		if now.object != nil && changes[name] == &own.status {
			own.sent, own.err = true, nil
		}
	}
	return 0, nil
}
