package observation

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// hashPolicies returns the value for Observation.NetworkPolicies. It maps the UID of each pod to a hash of the versions
// of the NetworkPolicies that select the pod. A pod that no policy selects has no entry.
//
// The custom resources of network plugins are not read, so a pod that such a policy cuts off during an update counts
// against the update.
func hashPolicies(ctx context.Context, api Pods, pods []corev1.Pod) (map[string]string, error) {
	byNamespace := map[string][]*corev1.Pod{}

	for i := range pods {
		if pod := &pods[i]; !pod.Spec.HostNetwork && !hasEnded(pod) {
			byNamespace[pod.Namespace] = append(byNamespace[pod.Namespace], pod)
		}
	}

	hashes := map[string]string{}

	for namespace, members := range byNamespace {
		policies, err := api.NetworkPolicies(ctx, namespace)
		if err != nil {
			return nil, fmt.Errorf("list the NetworkPolicies of namespace %s: %w", namespace, err)
		}

		for _, pod := range members {
			if versions := selectingVersions(policies, pod); len(versions) > 0 {
				sum := sha256.Sum256(fmt.Append(nil, versions))
				hashes[string(pod.UID)] = hex.EncodeToString(sum[:8])
			}
		}
	}

	return hashes, nil
}

func selectingVersions(policies []networkingv1.NetworkPolicy, pod *corev1.Pod) (versions []string) {
	for _, policy := range policies {
		selector, err := metav1.LabelSelectorAsSelector(&policy.Spec.PodSelector)
		if err == nil && selector.Matches(labels.Set(pod.Labels)) {
			versions = append(versions, fmt.Sprint(policy.UID, "/", policy.Generation))
		}
	}

	slices.Sort(versions)

	return versions
}

// PoliciesOf returns a hash of the versions of the NetworkPolicies that select a pod, or "".
func (o Observer) PoliciesOf(ctx context.Context, pod *corev1.Pod) (string, error) {
	// Omit the pod's status. hashPolicies skips pods that have ended, but the policies also applied to a check Pod that
	// has failed.
	hashes, err := hashPolicies(ctx, o.Pods, []corev1.Pod{{ObjectMeta: pod.ObjectMeta}})

	return hashes[string(pod.UID)], err
}
