package kube

import (
	"context"
	"encoding/json"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
)

const (
	// maxSize is the maximum size in bytes of a NodeConfig with all its statuses. The
	// limit of etcd is 1.5 MiB, and an administrator must still be able to edit the
	// object.
	maxSize = 1_200_000
	// maxReplaced is the limit for replacing an existing entry, which hardly grows: an
	// old success must not hide a failure.
	maxReplaced = 1_400_000
)

// next returns the status that is due first, and the time until then.
func (r *Store) next() (name string, s *update, rest time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkEpoch()
	for n, other := range r.updates {
		k, ok := r.o.Cache.Metadata(n)
		switch {
		case !ok || k.UID != other.uid || other.sent && !kubeclient.Newer(other.version, k.ResourceVersion):
			delete(r.updates, n) // it was deleted or recreated, or the watch shows the status
		case other.sent:
		case s == nil || other.due.Before(s.due) || other.due.Equal(s.due) && n < name:
			name, s = n, other
		}
	}
	if s == nil {
		return "", nil, time.Hour // Report wakes it
	}
	return name, s, s.due.Sub(r.now())
}

// sendEntry writes the status that is due first to its NodeConfig, see run.
func (r *Store) sendEntry(ctx context.Context) (rest time.Duration, err error) {
	name, s, rest := r.next()
	if rest > 0 {
		return rest, nil
	}
	k, _ := r.o.Cache.Metadata(name)
	version, err := r.patchEntry(ctx, name, s.status, k)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		if s.err != nil {
			r.o.Log.Info("status is sent again", "target", name)
		}
		s.sent, s.version, s.err = true, version, nil
		if kubeclient.Newer(k.ResourceVersion, version) {
			r.o.Client.Relist()
		}
	case isTooLarge(err):
		r.withhold(name, s)
	case kubeclient.IsObjectNotFound(err):
		s.sent = true // it was deleted
		r.o.Client.RelistIf(func() bool {
			cached, ok := r.o.Cache.Metadata(name)
			return ok && cached.UID == s.uid
		})
	case isSystemic(err):
		s.due = r.now().Add(time.Millisecond) // after the others
		return 0, err
	default:
		if kubeclient.ErrorClass(s.err) != kubeclient.ErrorClass(err) {
			r.o.Log.Error("status cannot be sent", "target", name, "err", err)
		}
		s.err, s.due = err, r.now().Add(max(kubeclient.RetryAfter(err), s.backoff.Step()))
	}
	return 0, nil
}

// patchEntry writes this node's entry in the status of a NodeConfig. It returns the new
// resourceVersion.
func (r *Store) patchEntry(ctx context.Context, name string, s v1alpha1.NodeStatus, k kubesource.Metadata) (version string, err error) {
	status := map[string]any{"nodes": map[string]v1alpha1.NodeStatus{r.o.Node: s}}
	// If the watch does not show this generation, the server may not know it either:
	// the NodeConfig was restored from a backup.
	if g := s.ObservedGeneration; g > k.Observed && g <= k.Generation {
		status["observedGeneration"] = g
	}
	body, err := json.Marshal(map[string]any{"status": status})
	if err != nil {
		return "", err
	}
	limit := maxSize
	if k.Status != nil {
		limit = maxReplaced
	}
	if k.Size+len(body) > limit {
		return "", errTooLarge
	}
	// Request only metadata: the full response has the status of every node.
	obj := &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Name: name}}
	obj.SetGroupVersionKind(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind))
	err = r.o.Client.PatchStatus(ctx, obj, client.RawPatch(types.MergePatchType, body))
	r.o.OnWrite(kubeclient.OutcomeOf(err))
	if status["observedGeneration"] != nil && hasCause(err, "status.observedGeneration", metav1.CauseTypeFieldValueInvalid) {
		k.Observed = s.ObservedGeneration // another agent has seen a newer one
		return r.patchEntry(ctx, name, s, k)
	}
	return obj.ResourceVersion, err
}
