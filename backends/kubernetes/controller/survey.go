package controller

import (
	"cmp"
	"context"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

// ConfigSurvey is the state of one NodeConfig across the cluster.
type ConfigSurvey struct {
	Name    string
	Counts  v1alpha1.NodeCounts
	Ready   metav1.Condition
	Stalled bool
	// Nodes has an entry for each selected node.
	Nodes map[string]NodeSurvey
}

// NodeSurvey is the state of one NodeConfig on one node.
type NodeSurvey struct {
	// Reason is Applied or Failed. Any other value counts as pending.
	Reason  v1alpha1.Reason
	Message string
}

// CacheOptions configures a cache that holds only what Survey and the reconcilers need.
func CacheOptions() cache.Options {
	return cache.Options{Scheme: newScheme(), DefaultTransform: stripUnusedFields}
}

// Survey evaluates all NodeConfigs by the controller's rules, in no particular order. It uses
// the agents' results, so it works without a running controller.
func Survey(ctx context.Context, c client.Reader, policy *v1alpha1.RolloutPolicy, now time.Time) ([]ConfigSurvey, error) {
	nodes, err := listNodes(ctx, c)
	if err != nil {
		return nil, err
	}

	states, err := listNodeStates(ctx, c)
	if err != nil {
		return nil, err
	}

	var configs v1alpha1.NodeConfigList
	if err := c.List(ctx, &configs, client.UnsafeDisableDeepCopy); err != nil {
		return nil, err
	}

	surveys := make([]ConfigSurvey, len(configs.Items))
	for i := range configs.Items {
		nc := &configs.Items[i]
		s := summarize(nc, nodes, states, rollout.Progress(policy, nc), now)
		results := selectedResults(nc, nodes, states)

		surveys[i] = ConfigSurvey{
			Name:    nc.Name,
			Counts:  *s.Counts,
			Ready:   *meta.FindStatusCondition(s.Conditions, v1alpha1.ReadyCondition),
			Stalled: meta.IsStatusConditionTrue(s.Conditions, v1alpha1.StalledCondition),
			Nodes:   make(map[string]NodeSurvey, len(results)),
		}

		digest := newestDigest(results)
		for _, r := range results {
			reason, detail := r.classify(digest)
			if reason == v1alpha1.ReasonApplied && nc.Spec.Suspend {
				reason = v1alpha1.ReasonSuspended
			}

			surveys[i].Nodes[r.name] = NodeSurvey{Reason: reason, Message: cmp.Or(detail, string(reason))}
		}
	}

	return surveys, nil
}
