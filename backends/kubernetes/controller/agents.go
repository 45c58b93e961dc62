package controller

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	"github.com/tlspu/keel/api/kata"
)

const (
	nameLabel = "app.kubernetes.io/name"
	nodeAgent = "keel-node-agent"
	kataAgent = "keel-kata-agent"

	agentDownMessage = "its agent has no ready Pod, so nothing checks the node"
)

// AgentPods tells from the Pods of a DaemonSet which nodes have a living agent. Agents make no
// requests at rest, so their last result looks the same whether or not anyone still checks it.
type AgentPods struct {
	// Namespace of the Pods. If it is empty, agents do not run in Pods, and all count as alive.
	Namespace string
	// Name is the value of their label app.kubernetes.io/name.
	Name string
}

func (s settings) agentPods() (node, kataPods AgentPods) {
	if !s.RequireAgentPods {
		return AgentPods{}, AgentPods{}
	}

	return AgentPods{Namespace: s.LeaseNamespace, Name: nodeAgent},
		AgentPods{Namespace: kata.DefaultNamespace, Name: kataAgent}
}

// +kubebuilder:rbac:groups="",resources=pods,verbs=list;watch

// agentPodCache caches the Pods of the agents, with only the fields that AgentPods reads.
func agentPodCache() cache.ByObject {
	isAgent, err := labels.NewRequirement(nameLabel, selection.In, []string{nodeAgent, kataAgent})
	utilruntime.Must(err)

	trim := func(obj any) (any, error) {
		if pod, ok := obj.(*corev1.Pod); ok {
			pod.ManagedFields = nil
			pod.Annotations = nil
			pod.Spec = corev1.PodSpec{NodeName: pod.Spec.NodeName}
			pod.Status = corev1.PodStatus{Conditions: pod.Status.Conditions}
		}

		return obj, nil
	}

	return cache.ByObject{Label: labels.NewSelector().Add(*isAgent), Transform: trim}
}

// down returns a function that reports whether a node lacks a living agent.
func (a AgentPods) down(ctx context.Context, c client.Reader) (func(node string) bool, error) {
	if a.Namespace == "" {
		return func(string) bool { return false }, nil
	}

	var pods corev1.PodList

	err := c.List(ctx, &pods, client.InNamespace(a.Namespace), client.MatchingLabels{nameLabel: a.Name},
		client.UnsafeDisableDeepCopy)
	if err != nil {
		return nil, fmt.Errorf("list the Pods of %s: %w", a.Name, err)
	}

	alive := make(map[string]bool, len(pods.Items))
	for i := range pods.Items {
		if pod := &pods.Items[i]; isAlive(pod) {
			alive[pod.Spec.NodeName] = true
		}
	}

	return func(node string) bool { return !alive[node] }, nil
}

// listNodes returns all cached Nodes by name, with the state of their agents.
func (a AgentPods) listNodes(ctx context.Context, c client.Reader) (map[string]*nodeInfo, error) {
	isDown, err := a.down(ctx, c)
	if err != nil {
		return nil, err
	}

	nodes, err := listNodes(ctx, c)
	for name, n := range nodes {
		n.agentDown = isDown(name)
	}

	return nodes, err
}

// watch makes a controller react when an agent comes or goes.
func (a AgentPods) watch(b *builder.Builder, enqueue handler.EventHandler) *builder.Builder {
	if a.Namespace == "" {
		return b
	}

	changed := predicate.Funcs{UpdateFunc: func(e event.UpdateEvent) bool {
		return isAlive(e.ObjectOld.(*corev1.Pod)) != isAlive(e.ObjectNew.(*corev1.Pod))
	}}

	return b.Watches(&corev1.Pod{}, enqueue, builder.WithPredicates(changed))
}

func isAlive(pod *corev1.Pod) bool {
	ready := slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})

	return ready && pod.DeletionTimestamp == nil
}
