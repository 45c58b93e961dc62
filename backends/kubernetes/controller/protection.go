package controller

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// autoscalerAnnotations returns the annotations that keep the Cluster Autoscaler and Karpenter from
// deleting a Node if they are "true". To both, a drained node looks unneeded.
func autoscalerAnnotations() []string {
	return []string{"cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"}
}

// protect adds the annotations that the Node lacks, and records which those are.
func protect(node *corev1.Node) {
	var added []string

	for _, key := range autoscalerAnnotations() {
		if !metav1.HasAnnotation(node.ObjectMeta, key) {
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, key, "true")
			added = append(added, key)
		}
	}

	metav1.SetMetaDataAnnotation(&node.ObjectMeta, v1alpha1.ProtectionAnnotation, strings.Join(added, ","))
}

// unprotect removes what protect has added.
func unprotect(node *corev1.Node) {
	added := strings.Split(node.Annotations[v1alpha1.ProtectionAnnotation], ",")

	for _, key := range autoscalerAnnotations() {
		if slices.Contains(added, key) {
			delete(node.Annotations, key)
		}
	}

	delete(node.Annotations, v1alpha1.ProtectionAnnotation)
}
