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
	// maxReplaced is the higher limit that applies when the node already has an entry. Withholding that write could
	// leave an outdated success in place of a failure.
	maxReplaced = 1_400_000
)

// next returns the unsent status that is due first, with its NodeConfig's name and the time until
// it is due. It also cleans the queue of statuses that are known to be stored, and of those whose
// NodeConfig was deleted or recreated.
func (st *Store) next() (name string, s *update, rest time.Duration) {
	st.mu.Lock()
	defer st.mu.Unlock()

	st.checkEpoch()

	for otherName, other := range st.updates {
		cached, ok := st.opts.Cache.Metadata(otherName)
		replaced := !ok || cached.UID != other.uid
		seenInWatch := other.sent && !kubeclient.Newer(other.version, cached.ResourceVersion)

		if replaced || seenInWatch {
			delete(st.updates, otherName)
			continue
		}

		comesFirst := s == nil || other.due.Before(s.due) || (other.due.Equal(s.due) && otherName < name)
		if !other.sent && comesFirst {
			name = otherName
			s = other
		}
	}

	if s == nil {
		return "", nil, time.Hour // until woken by Enqueue
	}

	return name, s, s.due.Sub(st.now())
}

// sendEntry patches the next due status into its NodeConfig.
func (st *Store) sendEntry(ctx context.Context) (rest time.Duration, err error) {
	name, s, rest := st.next()
	if rest > 0 {
		return rest, nil
	}

	cached, _ := st.opts.Cache.Metadata(name)
	version, err := st.patchEntry(ctx, name, s.status, cached)

	st.mu.Lock()
	defer st.mu.Unlock()

	switch {
	case err == nil:
		if s.err != nil {
			st.opts.Log.Info("status update recovered", "target", name)
		}

		s.sent = true
		s.version = version
		s.err = nil

		if kubeclient.Newer(cached.ResourceVersion, version) {
			st.opts.Client.Relist()
		}
	case isTooLarge(err):
		st.withhold(name, s)
	case kubeclient.IsObjectNotFound(err):
		s.sent = true // the NodeConfig was deleted

		st.opts.Client.RelistIf(func() bool {
			cached, ok := st.opts.Cache.Metadata(name)
			return ok && cached.UID == s.uid
		})
	case isSystemic(err):
		s.due = st.now().Add(time.Millisecond) // move to the back of the queue
		return 0, err
	default:
		if kubeclient.ErrorClass(s.err) != kubeclient.ErrorClass(err) {
			st.opts.Log.Error("failed to update status", "target", name, "err", err)
		}

		s.err = err
		s.due = st.now().Add(max(kubeclient.RetryAfter(err), s.backoff.Step()))
	}

	return 0, nil
}

// patchEntry writes this node's entry in the status of a NodeConfig. It returns the new
// resourceVersion.
func (st *Store) patchEntry(
	ctx context.Context,
	name string,
	s v1alpha1.NodeStatus,
	cached kubesource.Metadata,
) (version string, err error) {
	status := map[string]any{"nodes": map[string]v1alpha1.NodeStatus{st.opts.Node: s}}

	// The agent advances status.observedGeneration only if there is no controller. A controller advances the field
	// together with the conditions, because kstatus would otherwise read the old Ready condition as current.
	//
	// The agent also writes no generation higher than the NodeConfig's own. A result can have such a generation after
	// the NodeConfig was restored from a backup.
	hasController := cached.Counts != nil
	advances := s.ObservedGeneration > cached.Observed && s.ObservedGeneration <= cached.Generation
	if !hasController && advances {
		status["observedGeneration"] = s.ObservedGeneration
	}

	body, err := json.Marshal(map[string]any{"status": status})
	if err != nil {
		return "", err
	}

	limit := maxSize
	if cached.Status != nil {
		limit = maxReplaced
	}
	if cached.Size+len(body) > limit {
		return "", errTooLarge
	}

	// Request only metadata: the full response has the status of every node.
	obj := &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Name: name}}
	obj.SetGroupVersionKind(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind))

	err = st.opts.Client.PatchStatus(ctx, obj, client.RawPatch(types.MergePatchType, body))
	st.opts.OnWrite(kubeclient.OutcomeOf(err))

	generationRefused := hasCause(err, "status.observedGeneration", metav1.CauseTypeFieldValueInvalid)
	if status["observedGeneration"] != nil && generationRefused {
		cached.Observed = s.ObservedGeneration // another agent has written a newer generation; retry without it
		return st.patchEntry(ctx, name, s, cached)
	}

	return obj.ResourceVersion, err
}
