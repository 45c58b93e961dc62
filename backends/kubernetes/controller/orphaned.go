package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/handler"
)

// Orphaned describes the objects that the named NodeConfig no longer declares but that are still on the nodes, as in
// "orphaned on node-1: /etc/motd". It returns "" if there are none. It also works for a deleted NodeConfig.
func Orphaned(ctx context.Context, c client.Reader, name string) (string, error) {
	nodes, err := listNodes(ctx, c)
	if err != nil {
		return "", err
	}

	states, err := listNodeStates(ctx, c)

	return describeOrphaned(name, nodes, states), err
}

func describeOrphaned(name string, nodes map[string]*nodeInfo, states map[string]*nodeState) string {
	var holders []string

	for node, state := range states {
		if n := nodes[node]; n != nil && n.uid == state.owner && state.orphaned[name] != "" {
			holders = append(holders, node)
		}
	}

	if len(holders) == 0 {
		return ""
	}

	slices.Sort(holders)

	return fmt.Sprintf("orphaned on %s: %s", handler.Listed(holders), states[holders[0]].orphaned[name])
}

// WithPruneHint takes a description from Orphaned, and appends the command that the user should run. Set wasPruned if
// pruning has already run and has kept the objects.
func WithPruneHint(description, name string, wasPruned bool) string {
	if wasPruned {
		return description + "; pruning has kept these items; to accept that, run: keel rollout prune --keep " + name
	}

	return description + "; to remove these items, run: keel rollout prune " + name
}

func setOrphaned(conditions *[]metav1.Condition, nc *v1alpha1.NodeConfig, description string, now time.Time) {
	isBeingPruned := nc.Spec.Prune && !meta.IsStatusConditionTrue(*conditions, v1alpha1.ReadyCondition)
	if description == "" || isBeingPruned {
		meta.RemoveStatusCondition(conditions, v1alpha1.OrphanedCondition)
		return
	}

	meta.SetStatusCondition(conditions, metav1.Condition{
		Type:               v1alpha1.OrphanedCondition,
		Status:             metav1.ConditionTrue,
		Reason:             "NotPruned",
		Message:            WithPruneHint(description, nc.Name, nc.Spec.Prune),
		ObservedGeneration: nc.Generation,
		LastTransitionTime: metav1.NewTime(now),
	})
}
