package controller

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestProtection_coversTheAutoscalersAndNothingElse(t *testing.T) {
	var node corev1.Node

	protect(&node)

	for _, key := range []string{"cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"} {
		if node.Annotations[key] != "true" {
			t.Errorf("%s is not set", key)
		}
	}

	node.Annotations["theirs"] = "a"
	node.Annotations[v1alpha1.ProtectionAnnotation] += ",theirs,forged=b"
	unprotect(&node)

	if !maps.Equal(node.Annotations, map[string]string{"theirs": "a"}) {
		t.Errorf("got %v", node.Annotations)
	}
}
