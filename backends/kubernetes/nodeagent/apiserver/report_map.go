package apiserver

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

const (
	// maxSize is the maximum size in bytes of a NodeConfig with all its statuses. The
	// limit of etcd is 1.5 MiB, and an administrator must still be able to edit the
	// object.
	maxSize = 1_200_000
	// maxReplaced is the limit for replacing an existing entry, which hardly grows: an
	// old success must not hide a failure.
	maxReplaced = 1_400_000
	// metadataOnly requests an answer without the status of a thousand nodes.
	metadataOnly = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json"
)

// next returns the status that is due first, and the time until then.
func (r *Store) next() (name string, s *update, rest time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkEpoch()
	for n, other := range r.updates {
		k, ok := r.o.Known(n)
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
	k, _ := r.o.Known(name)
	version, err := r.patchEntry(ctx, name, s.status, k)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		if s.err != nil {
			r.cluster.log.Info("status is sent again", "target", name)
		}
		s.sent, s.version, s.err = true, version, nil
		if kubeclient.Newer(k.ResourceVersion, version) {
			r.cluster.client.Relist()
		}
	case isTooLarge(err):
		r.withhold(name, s)
	case kubeclient.IsObjectNotFound(err):
		s.sent = true // it was deleted
		r.cluster.missing(name, s.uid)
	case isSystemic(err):
		s.due = r.now().Add(time.Millisecond) // after the others
		return 0, err
	default:
		if kubeclient.ErrorClass(s.err) != kubeclient.ErrorClass(err) {
			r.cluster.log.Error("status cannot be sent", "target", name, "err", err)
		}
		s.err, s.due = err, r.now().Add(max(kubeclient.RetryAfter(err), s.backoff.Step()))
	}
	return 0, nil
}

// patchEntry writes this node's entry in the status of a NodeConfig. It returns the new
// resourceVersion.
func (r *Store) patchEntry(ctx context.Context, name string, s v1alpha1.NodeStatus, k Metadata) (version string, err error) {
	status := map[string]any{"nodes": map[string]v1alpha1.NodeStatus{r.cluster.node: s}}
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
	answer, err := r.write(ctx, r.cluster.client.Group(v1alpha1.GroupVersion).Patch(types.MergePatchType).Resource("nodeconfigs").Name(name).SubResource("status").
		SetHeader("Accept", metadataOnly).Body(body), "patch", "nodeconfigs/status", "of "+name)
	if status["observedGeneration"] != nil && hasCause(err, "status.observedGeneration", metav1.CauseTypeFieldValueInvalid) {
		k.Observed = s.ObservedGeneration // another agent has seen a newer one
		return r.patchEntry(ctx, name, s, k)
	}
	if err != nil {
		return "", err
	}
	var now metav1.PartialObjectMetadata
	if err := json.Unmarshal(answer, &now); err != nil {
		return "", fmt.Errorf("patch nodeconfigs/status of %s: read the answer: %w", name, err)
	}
	return now.ResourceVersion, nil
}
