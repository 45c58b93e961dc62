package controller

import (
	"context"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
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
