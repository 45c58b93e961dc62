package overview

import (
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/cache"

	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/core/ui"
)

const defaultNamespace = "keel-system"

// agents holds the Pods of one agent's DaemonSet. Agents send no heartbeats, so only a ready Pod shows that a node's
// result is still being kept up to date.
type agents struct {
	name string // the name of the DaemonSet
	// namespace is the namespace of the Pods. If no Pod was found, it is the namespace that Keel's manifests use.
	namespace string
	// pods maps each node to its agent Pod, preferring a ready Pod if there are several. It is nil if the user may not
	// watch Pods.
	pods map[string]*corev1.Pod
}

// agentPods returns the options for caching the agents' Pods in all namespaces. The Pods are trimmed to the fields that
// this package reads.
func agentPods() cache.ByObject {
	trim := func(obj any) (any, error) {
		if pod, ok := obj.(*corev1.Pod); ok {
			pod.ManagedFields = nil
			pod.Spec = corev1.PodSpec{NodeName: pod.Spec.NodeName, HostPID: pod.Spec.HostPID}
			pod.Status = corev1.PodStatus{Conditions: pod.Status.Conditions, Reason: waitingReason(pod)}
		}

		return obj, nil
	}

	return cache.ByObject{Label: controller.AgentSelector(), Transform: trim}
}

// waitingReason returns why a Pod does not run, such as CrashLoopBackOff, or "".
func waitingReason(pod *corev1.Pod) string {
	for _, container := range pod.Status.ContainerStatuses {
		if waiting := container.State.Waiting; waiting != nil {
			return waiting.Reason
		}
	}

	return pod.Status.Reason
}

// newAgents picks the Pods of the named DaemonSet from a list. The list is nil if the user may not watch Pods.
func newAgents(name, namespace string, list *corev1.PodList) agents {
	a := agents{name: name, namespace: namespace}
	if list == nil {
		return a
	}

	a.pods = map[string]*corev1.Pod{}

	for i := range list.Items {
		pod := &list.Items[i]

		// Also require hostPID. Anyone can copy the label, but Pod Security admits hostPID only in privileged
		// namespaces.
		if !pod.Spec.HostPID || pod.Labels[controller.NameLabel] != name {
			continue
		}

		a.namespace = pod.Namespace

		if !controller.IsAlive(a.pods[pod.Spec.NodeName]) {
			a.pods[pod.Spec.NodeName] = pod
		}
	}

	return a
}

// down reports whether a node is known to lack a ready agent Pod.
func (a agents) down(node string) bool { return a.pods != nil && !controller.IsAlive(a.pods[node]) }

// status returns the table cell that describes a node's agent. A missing Pod is shown as a failure only if the node
// needs that agent.
func (a agents) status(node string, needed bool) ui.Cell {
	pod := a.pods[node]

	switch {
	case a.pods == nil:
		return ui.Cell{Text: "Unknown"}
	case controller.IsAlive(pod):
		return ui.Cell{Text: "Running", State: ui.OK}
	case pod != nil:
		return ui.Cell{Text: "NotReady", State: ui.Failed}
	case needed:
		return ui.Cell{Text: "No Pod", State: ui.Failed}
	}

	return ui.Cell{Text: "No Pod"}
}
