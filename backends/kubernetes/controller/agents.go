package controller

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/checkpod"
)

// NameLabel is the label that says which of Keel's components a Pod runs.
const NameLabel = "app.kubernetes.io/name"

// The values of NameLabel for the agents, and the names of their DaemonSets.
const (
	NodeAgent = "keel-node-agent"
	KataAgent = "keel-kata-agent"
)

const agentDownMessage = "its agent has no ready Pod, so the node is not being checked"

// AgentPods finds out which nodes have a running agent, from the Pods of the agent's DaemonSet. The agents' results
// cannot show that, because an idle agent writes nothing.
type AgentPods struct {
	// Namespace is the namespace of the Pods. If it is empty, the agents do not run in Pods, and every agent is assumed
	// to be alive.
	Namespace string
	// Name is the value of NameLabel on the Pods.
	Name string
}

func (s settings) agentPods() (node, kataPods AgentPods) {
	if !s.RequireAgentPods {
		return AgentPods{}, AgentPods{}
	}

	return AgentPods{Namespace: s.LeaseNamespace, Name: NodeAgent},
		AgentPods{Namespace: kata.DefaultNamespace, Name: KataAgent}
}

// +kubebuilder:rbac:groups="",resources=pods,verbs=list;watch

// podCache returns the Pod cache options for a controller that runs in the given namespace. Check Pods are cached in
// full. The Pods of the agents and of the control plane are trimmed to the few fields that the controller reads.
func podCache(namespace string) cache.ByObject {
	trim := func(obj any) (any, error) {
		pod, ok := obj.(*corev1.Pod)
		if !ok {
			return obj, nil
		}

		spec := corev1.PodSpec{NodeName: pod.Spec.NodeName}

		for _, c := range pod.Spec.Containers {
			if c.Name == "keel" {
				// Keep the name too, because a Pod may be trimmed a second time.
				spec.Containers = []corev1.Container{{Name: c.Name, Image: c.Image}}
			}
		}

		pod.ManagedFields = nil
		pod.Annotations = nil
		pod.Spec = spec
		pod.Status = corev1.PodStatus{Conditions: pod.Status.Conditions}

		return pod, nil
	}

	namespaces := map[string]cache.Config{
		metav1.NamespaceSystem:        {LabelSelector: labels.Set(controlPlanePods()).AsSelector(), Transform: trim},
		checkpod.Namespace(namespace): {LabelSelector: labels.Set{NameLabel: v1alpha1.CheckPodName}.AsSelector()},
	}

	for _, ofAgents := range []string{namespace, kata.DefaultNamespace} {
		namespaces[ofAgents] = cache.Config{LabelSelector: AgentSelector(), Transform: trim}
	}

	return cache.ByObject{Namespaces: namespaces}
}

// list returns the cached Pods, which the caller must not modify.
func (a AgentPods) list(ctx context.Context, c client.Reader) ([]corev1.Pod, error) {
	var pods corev1.PodList

	err := c.List(ctx, &pods, client.InNamespace(a.Namespace), client.MatchingLabels{NameLabel: a.Name},
		client.UnsafeDisableDeepCopy)
	if err != nil {
		return nil, fmt.Errorf("list the Pods of %s: %w", a.Name, err)
	}

	return pods.Items, nil
}

// down returns a function that reports whether a node lacks a ready agent Pod.
func (a AgentPods) down(ctx context.Context, c client.Reader) (func(node string) bool, error) {
	if a.Namespace == "" {
		return func(string) bool { return false }, nil
	}

	pods, err := a.list(ctx, c)
	if err != nil {
		return nil, err
	}

	alive := make(map[string]bool, len(pods))
	for i := range pods {
		if pod := &pods[i]; IsAlive(pod) {
			alive[pod.Spec.NodeName] = true
		}
	}

	return func(node string) bool { return !alive[node] }, nil
}

// listNodes returns all cached Nodes by name. It sets agentDown on each Node that has no ready agent Pod.
func (a AgentPods) listNodes(ctx context.Context, c client.Reader) (map[string]*nodeInfo, error) {
	isDown, err := a.down(ctx, c)
	if err != nil {
		return nil, err
	}

	return listNodesWithAgents(ctx, c, isDown)
}

// listNodesWithAgents returns all cached Nodes by name, and uses agentDown to mark those without a running agent. If
// agentDown is nil, every agent is assumed to be alive.
func listNodesWithAgents(
	ctx context.Context,
	c client.Reader,
	agentDown func(node string) bool,
) (map[string]*nodeInfo, error) {
	nodes, err := listNodes(ctx, c)
	for name, n := range nodes {
		n.agentDown = agentDown != nil && agentDown(name)
	}

	return nodes, err
}

// watch adds a watch for the agents' Pods to a controller. The watch calls the given event handler when such a Pod is
// created or deleted, or when the result of IsAlive changes for the Pod.
func (a AgentPods) watch(b *builder.Builder, enqueue handler.EventHandler) *builder.Builder {
	if a.Namespace == "" {
		return b
	}

	changed := predicate.Funcs{UpdateFunc: func(e event.UpdateEvent) bool {
		return IsAlive(e.ObjectOld.(*corev1.Pod)) != IsAlive(e.ObjectNew.(*corev1.Pod))
	}}

	isAgent := predicate.NewPredicateFuncs(func(pod client.Object) bool { return pod.GetLabels()[NameLabel] == a.Name })

	return b.Watches(&corev1.Pod{}, enqueue, builder.WithPredicates(isAgent, changed))
}

// AgentSelector selects the Pods of the node agent and of the kata agent.
func AgentSelector() labels.Selector {
	isAgent, err := labels.NewRequirement(NameLabel, selection.In, []string{NodeAgent, KataAgent})
	utilruntime.Must(err)

	return labels.NewSelector().Add(*isAgent)
}

// IsAlive reports whether the Pod of an agent is ready, and is not being deleted. The Pod may be nil.
func IsAlive(pod *corev1.Pod) bool {
	if pod == nil || pod.DeletionTimestamp != nil {
		return false
	}

	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}
