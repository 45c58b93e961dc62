package rolloutcmd

import (
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/plugin"
)

func (k kind) retryAction() plugin.RolloutAction {
	action := k.editAction("retry", "will be retried", func(r *v1alpha1.Rollout) { r.Retry++ })

	action.Example += `

  # Retry every rollout that has failed or stalled, unless it was undone
  keel rollout retry --all`

	action.All = func(ctx context.Context, env plugin.Env, flags any) ([]string, error) {
		s, err := k.open(env, "", *flags.(*kubeclient.Flags))
		if err != nil {
			return nil, err
		}

		policy, err := s.policy(ctx)

		return s.retriable(policy), err
	}

	return action
}

// retriable returns the sorted names of the session's kind of objects whose rollouts have failed or stalled. It omits a
// rollout that an operator has undone on purpose, and warns of a deleted NodeConfig, which has no spec to edit.
func (s *session) retriable(policy *v1alpha1.RolloutPolicy) (names []string) {
	for _, p := range policy.Status.Rollouts {
		name, isKata := strings.CutPrefix(p.NodeConfig, v1alpha1.KataRolloutPrefix)
		hasFailed := p.Is(v1alpha1.RolloutHalted) || p.Is(v1alpha1.RolloutStalled) || p.Is(v1alpha1.RolloutFinished)

		isDeleted := slices.ContainsFunc(policy.Status.Prunable, func(d v1alpha1.Prunable) bool {
			return d.Name == name && d.DeletionTime != nil
		})

		switch {
		case !hasFailed, p.Undo != nil, isKata == (s.kind.name == v1alpha1.Kind):
		case isDeleted && !isKata:
			s.warn("to retry the pruning of the deleted NodeConfig " + name + ", run: keel rollout prune " + name)
		default:
			names = append(names, name)
		}
	}

	slices.Sort(names)

	return slices.Compact(names)
}
