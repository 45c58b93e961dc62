package controller

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

// nodeInfo holds the fields of a Node that the reconcilers base their decisions on.
type nodeInfo struct {
	name            string
	uid             types.UID
	resourceVersion string
	created         time.Time
	labels          labels.Set // may be shared with the cache; read-only
	bootID          string
	ready           bool
	starting        bool // has the startup taint
	agentDown       bool // see AgentPods
	kataAnnotations
}

// kataAnnotations are the raw values of the annotations defined in package kata.
type kataAnnotations struct {
	ref       string
	owner     string
	rollout   string
	applied   string
	restarted string
	failure   string
	boot      string
}

func newNodeInfo(n *corev1.Node) *nodeInfo {
	ready := slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})

	return &nodeInfo{
		name:            n.Name,
		uid:             n.UID,
		resourceVersion: n.ResourceVersion,
		created:         n.CreationTimestamp.Time,
		labels:          n.Labels,
		bootID:          n.Status.NodeInfo.BootID,
		ready:           ready,
		starting:        slices.ContainsFunc(n.Spec.Taints, rollout.IsStartupTaint),
		kataAnnotations: kataAnnotations{
			ref:       n.Annotations[kata.RefAnnotation],
			owner:     n.Annotations[kata.OwnerAnnotation],
			rollout:   n.Annotations[kata.RolloutAnnotation],
			applied:   n.Annotations[kata.AppliedAnnotation],
			restarted: n.Annotations[kata.RestartedAnnotation],
			failure:   n.Annotations[kata.FailureAnnotation],
			boot:      n.Annotations[kata.BootAnnotation],
		},
	}
}

// nodeChanged returns a watch predicate that filters out Node updates that leave nodeInfo unchanged, such as
// heartbeats.
func nodeChanged() builder.Predicates {
	return builder.WithPredicates(predicate.Funcs{UpdateFunc: func(e event.UpdateEvent) bool {
		before := newNodeInfo(e.ObjectOld.(*corev1.Node))
		after := newNodeInfo(e.ObjectNew.(*corev1.Node))
		before.resourceVersion = after.resourceVersion

		return !reflect.DeepEqual(before, after)
	}})
}

// listNodes returns all cached Nodes by name.
func listNodes(ctx context.Context, c client.Reader) (map[string]*nodeInfo, error) {
	nodes := map[string]*nodeInfo{}
	_, err := listNodesInto(ctx, c, nodes, client.UnsafeDisableDeepCopy)
	return nodes, err
}

// fetchNodes reads all Nodes from an API server, in pages to bound memory use.
func fetchNodes(ctx context.Context, apiReader client.Reader) (map[string]*nodeInfo, error) {
	const pageSize = 500
	nodes := map[string]*nodeInfo{}
	token := ""

	for {
		next, err := listNodesInto(ctx, apiReader, nodes, client.Limit(pageSize), client.Continue(token))
		if err != nil || next == "" {
			return nodes, err
		}

		token = next
	}
}

func listNodesInto(
	ctx context.Context,
	c client.Reader,
	nodes map[string]*nodeInfo,
	opts ...client.ListOption,
) (continueToken string, err error) {
	var list corev1.NodeList
	if err := c.List(ctx, &list, opts...); err != nil {
		return "", fmt.Errorf("list nodes: %w", err)
	}

	for i := range list.Items {
		nodes[list.Items[i].Name] = newNodeInfo(&list.Items[i])
	}

	return list.Continue, nil
}

// patchAssignment writes the desired label and annotations to the Node, unless the Node already has them. It fails with
// a conflict if the Node has changed since it was read.
func patchAssignment(ctx context.Context, c client.Writer, n *nodeInfo, desired assignment) error {
	if desired == n.assignment() {
		return nil
	}

	orNull := func(value string) *string {
		if value == "" {
			return nil
		}
		return &value
	}

	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"resourceVersion": n.resourceVersion,
		"labels":          map[string]*string{kata.Label: orNull(desired.label)},
		"annotations": map[string]*string{
			kata.RefAnnotation:     orNull(desired.ref),
			kata.OwnerAnnotation:   orNull(desired.owner),
			kata.RolloutAnnotation: orNull(desired.rollout),
		},
	}})
	if err != nil {
		return err
	}

	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.name}}
	if err := c.Patch(ctx, node, client.RawPatch(types.MergePatchType, patch)); err != nil {
		return fmt.Errorf("patch Node %s: %w", n.name, err)
	}

	ctrl.LoggerFrom(ctx).Info("updated kata assignment", "node", n.name, "ref", desired.ref, "owner", desired.owner)
	return nil
}
