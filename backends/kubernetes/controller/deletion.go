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

// explainDeletions finds out why each NodeConfig in vanished no longer exists. The result maps its
// UID to true if it was deleted on purpose, and to false if it disappeared together with the CRD.
//
// The api reader must not be a cache: an outdated answer could make the nodes remove what an
// existing NodeConfig has installed.
func explainDeletions(ctx context.Context, api client.Reader, vanished []v1alpha1.Prunable) (map[types.UID]bool, error) {
	if len(vanished) == 0 {
		return nil, nil
	}

	var existing metav1.PartialObjectMetadataList
	existing.SetGroupVersionKind(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind + "List"))

	if err := api.List(ctx, &existing); err != nil && !apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("list NodeConfigs: %w", err)
	}

	// Read the CRD after listing the objects. The API server marks a CRD as deleted before it removes the objects, so
	// this order cannot miss that the CRD's deletion is the cause.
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

// pruneOptOuts remembers the NodeConfigs that did not ask for pruning at the moment of their deletion. A reconcile may
// never see the final spec of such a NodeConfig, because a kubectl patch that turns pruning off and a kubectl delete
// can follow each other within milliseconds.
type pruneOptOuts struct {
	mu   sync.Mutex
	uids []types.UID // oldest first
}

// maxPruneOptOuts limits how many UIDs are remembered. A UID is needed only until the next reconcile has stored its
// decision.
const maxPruneOptOuts = 4096

// record remembers a deleted NodeConfig that did not ask for pruning. It is used as a watch predicate, and always
// returns true so that no deletion is filtered out.
func (o *pruneOptOuts) record(e event.DeleteEvent) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	if nc := e.Object.(*v1alpha1.NodeConfig); !rollout.PrunesOnDeletion(nc) {
		o.uids = append(o.uids, nc.UID)
		o.uids = o.uids[max(0, len(o.uids)-maxPruneOptOuts):]
	}

	return true
}

// overrule keeps Keel from pruning the NodeConfigs that had spec.prune turned off when they were
// deleted. It sets their UIDs to false ("do not prune") in deletions, and returns that map.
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
