package controller

import (
	"context"
	"fmt"
	"slices"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

// +kubebuilder:rbac:groups=apiextensions.k8s.io,resources=customresourcedefinitions,resourceNames=nodeconfigs.keel.tlspu.io,verbs=get

// explainDeletions returns rollout.Cluster.Deletions. It bypasses the cache, because the answer prunes nodes.
func explainDeletions(ctx context.Context, api client.Reader, vanished []v1alpha1.Prunable) (map[types.UID]bool, error) {
	if len(vanished) == 0 {
		return nil, nil
	}

	var existing metav1.PartialObjectMetadataList
	existing.SetGroupVersionKind(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind + "List"))

	if err := api.List(ctx, &existing); err != nil && !apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("list NodeConfigs: %w", err)
	}

	// A CRD is marked as deleted before its objects go, so it is read after them.
	crd := &metav1.PartialObjectMetadata{
		TypeMeta: metav1.TypeMeta{APIVersion: "apiextensions.k8s.io/v1", Kind: "CustomResourceDefinition"},
	}

	err := api.Get(ctx, client.ObjectKey{Name: "nodeconfigs." + v1alpha1.GroupVersion.Group}, crd)
	if client.IgnoreNotFound(err) != nil {
		return nil, fmt.Errorf("get the CRD of NodeConfigs: %w", err)
	}

	installed := err == nil && crd.DeletionTimestamp == nil
	deletions := map[types.UID]bool{}

	for _, p := range vanished {
		exists := slices.ContainsFunc(existing.Items, func(o metav1.PartialObjectMetadata) bool { return o.UID == p.UID })
		reinstalled := p.CreationTime.Before(&crd.CreationTimestamp)

		if !exists {
			deletions[p.UID] = installed && !reinstalled
		}
	}

	return deletions, nil
}

// pruneOptOuts remembers the NodeConfigs that did not ask for pruning when they were deleted. A reconcile may
// never see that version: kubectl patch and kubectl delete can follow each other within milliseconds.
type pruneOptOuts struct {
	mu   sync.Mutex
	uids []types.UID // the oldest first
}

// maxPruneOptOuts bounds the memory. A UID is needed only until the next reconcile has been stored.
const maxPruneOptOuts = 4096

// record is a predicate that lets each deletion through.
func (o *pruneOptOuts) record(e event.DeleteEvent) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	if nc := e.Object.(*v1alpha1.NodeConfig); !rollout.PrunesOnDeletion(nc) {
		o.uids = append(o.uids, nc.UID)
		o.uids = o.uids[max(0, len(o.uids)-maxPruneOptOuts):]
	}

	return true
}

// overrule returns rollout.Cluster.Deletions, in which none of these counts as a request to prune.
func (o *pruneOptOuts) overrule(deletions map[types.UID]bool, prunable []v1alpha1.Prunable) map[types.UID]bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	if deletions == nil {
		deletions = map[types.UID]bool{}
	}

	for _, p := range prunable {
		if slices.Contains(o.uids, p.UID) {
			deletions[p.UID] = false
		}
	}

	return deletions
}
