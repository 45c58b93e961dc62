package controller

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// sourceStatus is the result of reading and validating a referenced ConfigMap or Secret. The content itself is never
// kept. The zero value means that the source has not been resolved yet.
type sourceStatus struct {
	reason  string
	message string
	hash    string // set if the content exists
}

func (s sourceStatus) available() bool { return s.reason == reasonReady }

// missing reports whether the API server has confirmed that the content does not exist.
func (s sourceStatus) missing() bool {
	return s.reason == reasonSourceNotFound || s.reason == reasonNamespaceMissing || s.reason == reasonKeyNotFound
}

// Access to ConfigMaps and Secrets is granted per namespace, in deploy/kubernetes/kata.
// +kubebuilder:rbac:groups="",resources=namespaces,verbs=get

// resolveSource reads and validates the content that ref points to.
func resolveSource(ctx context.Context, apiReader client.Reader, ref kata.Ref) sourceStatus {
	obj := katasource.NewObject(ref)
	err := apiReader.Get(ctx, client.ObjectKeyFromObject(obj), obj)
	if kubeclient.IsObjectNotFound(err) {
		namespaceErr := apiReader.Get(ctx, client.ObjectKey{Name: ref.Namespace}, &corev1.Namespace{})
		if kubeclient.IsObjectNotFound(namespaceErr) {
			return sourceStatus{reason: reasonNamespaceMissing, message: "namespace " + ref.Namespace + " not found"}
		}

		return sourceStatus{
			reason:  reasonSourceNotFound,
			message: fmt.Sprintf("%s %s/%s not found", ref.Kind, ref.Namespace, ref.Name),
		}
	}

	if err != nil {
		return sourceStatus{
			reason:  reasonSourceUnknown,
			message: fmt.Sprintf("get %s %s/%s: %v", ref.Kind, ref.Namespace, ref.Name, err),
		}
	}

	content := katasource.Content(obj, ref.Key)
	if content == nil {
		return sourceStatus{
			reason:  reasonKeyNotFound,
			message: fmt.Sprintf("%s %s/%s has no key %s", ref.Kind, ref.Namespace, ref.Name, ref.Key),
		}
	}

	if err := katasource.Validate(ref, content); err != nil {
		return sourceStatus{reason: reasonInvalidContent, message: err.Error(), hash: kata.Hash(content)}
	}

	return sourceStatus{reason: reasonReady, hash: kata.Hash(content)}
}
