package controller

import (
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// autoscalerAnnotations returns the annotations that, when set to "true", keep the Cluster Autoscaler and Karpenter
// from deleting a Node. Both autoscalers would otherwise consider a drained node unneeded.
func autoscalerAnnotations() []string {
	return []string{"cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"}
}

// protect sets the autoscaler annotations to "true". It records in v1alpha1.ProtectionAnnotation which annotations it
// has changed, and their previous values.
func protect(node *corev1.Node) {
	var changes []string

	for _, key := range autoscalerAnnotations() {
		previous, exists := node.Annotations[key]

		switch {
		case !exists:
			changes = append(changes, key)
		case previous != "true":
			changes = append(changes, key+"="+url.QueryEscape(previous))
		}

		metav1.SetMetaDataAnnotation(&node.ObjectMeta, key, "true")
	}

	metav1.SetMetaDataAnnotation(&node.ObjectMeta, v1alpha1.ProtectionAnnotation, strings.Join(changes, ","))
}

// unprotect restores the annotations that protect has changed.
func unprotect(node *corev1.Node) {
	for change := range strings.SplitSeq(node.Annotations[v1alpha1.ProtectionAnnotation], ",") {
		key, escaped, existed := strings.Cut(change, "=")
		if !slices.Contains(autoscalerAnnotations(), key) {
			continue
		}

		delete(node.Annotations, key)

		if previous, err := url.QueryUnescape(escaped); existed && err == nil {
			node.Annotations[key] = previous
		}
	}

	delete(node.Annotations, v1alpha1.ProtectionAnnotation)
}
