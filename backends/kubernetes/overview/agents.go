package overview

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/watch"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/core/ui"
)

// agents maps each node with an agent's Pod to whether one is ready. It is nil if the Pods are
// unknown. Agents send no heartbeats, so only their Pods show that a result is still being checked.
type agents map[string]bool

// agentPods caches the node agents' Pods in all namespaces, with only the fields that newAgents reads.
func agentPods() cache.ByObject {
	return cache.ByObject{
		Label: labels.SelectorFromSet(labels.Set{"app.kubernetes.io/name": "keel-node-agent"}),
		Transform: func(obj any) (any, error) {
			if pod, ok := obj.(*corev1.Pod); ok {
				pod.ManagedFields = nil
				pod.Spec = corev1.PodSpec{NodeName: pod.Spec.NodeName, HostPID: pod.Spec.HostPID}
				pod.Status = corev1.PodStatus{Conditions: pod.Status.Conditions}
			}

			return obj, nil
		},
	}
}

// mayWatchPods reports whether the user has both permissions that an informer needs.
func mayWatchPods(ctx context.Context, c client.WithWatch) (bool, error) {
	var pods corev1.PodList
	err := c.List(ctx, &pods, client.Limit(1))
	if err == nil {
		options := &client.ListOptions{Raw: &metav1.ListOptions{ResourceVersion: pods.ResourceVersion}}

		var w watch.Interface
		w, err = c.Watch(ctx, &pods, options)
		if err == nil {
			w.Stop()
		}
	}

	if apierrors.IsForbidden(err) {
		return false, nil
	}

	return err == nil, err
}

func newAgents(pods []corev1.Pod) agents {
	a := agents{}
	for i := range pods {
		pod := &pods[i]

		// Anyone can copy the label, but Pod Security admits hostPID only in privileged namespaces.
		if !pod.Spec.HostPID {
			continue
		}

		ready := slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
		})
		a[pod.Spec.NodeName] = a[pod.Spec.NodeName] || ready
	}

	return a
}

// status describes a node's agent. Its absence is a problem only if a NodeConfig selects the node.
func (a agents) status(node string, selected bool) ui.Cell {
	ready, exists := a[node]
	switch {
	case a == nil:
		return ui.Cell{Text: "Unknown: may not watch Pods"}
	case ready:
		return ui.Cell{Text: "Running", State: ui.OK}
	case exists:
		return ui.Cell{Text: "NotReady", State: ui.Pending}
	case selected:
		return ui.Cell{Text: "No Pod", State: ui.Pending}
	}

	return ui.Cell{Text: "No Pod"}
}
