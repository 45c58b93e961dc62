package rolloutcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/report"
)

// orphaned describes what the NodeConfig has left on the nodes but no longer declares. It returns "" if there is
// nothing, and for a KataConfig.
func (s *session) orphaned(ctx context.Context) (string, error) {
	if s.kind.name != v1alpha1.Kind {
		return "", nil
	}

	description, err := controller.Orphaned(ctx, s, s.name)

	return description, kubeclient.ExitError(err)
}

func (s *session) warnOfLeftovers(ctx context.Context, nc *v1alpha1.NodeConfig) error {
	description, err := s.orphaned(ctx)
	if description != "" {
		s.warn(controller.WithPruneHint(description, s.name, nc.Spec.Prune))
	}

	return err
}

// withLeftovers takes the error that explains why a command can do nothing. If the NodeConfig has left orphaned objects
// on the nodes, it adds a description of them and the command that prunes them.
func (s *session) withLeftovers(ctx context.Context, err error) error {
	description, _ := s.orphaned(ctx) // ignore a failure here, so that it does not hide err
	if description == "" {
		return err
	}

	err = fmt.Errorf("%w; %s", err, controller.WithPruneHint(description, s.name, false))

	return &report.ExitError{Code: report.ExitFailed, Err: err}
}

// progressOfDeleted returns a status line that says how far the nodes are with cleaning up after a
// deleted NodeConfig. If there is nothing to wait for, it returns notFound, extended by a list of
// what the NodeConfig has left on the nodes.
func (s *session) progressOfDeleted(ctx context.Context, notFound error) (line string, done bool, err error) {
	policy, err := s.policy(ctx)
	if err != nil {
		return "", false, err
	}

	nodes, err := s.selectedNodes(ctx, new(v1alpha1.NodeConfig))
	if err != nil {
		return "", false, err
	}

	// An agent removes its report once it has handled the deletion, so a node with a report is still pending.
	var pending, alive []string

	for _, n := range nodes {
		if report, ok := n.State.Status.Rollouts[s.name]; ok {
			pending = append(pending, n.Name)

			if n.Ready && !report.Leaving {
				alive = append(alive, n.Name)
			}
		}
	}

	i := slices.IndexFunc(policy.Status.Prunable, func(p v1alpha1.Prunable) bool { return p.Name == s.name })

	switch {
	case i >= 0:
		return s.progressOfPruning(ctx, policy, policy.Status.Prunable[i], pending)
	case len(alive) > 0:
		return "the NodeConfig is deleted; waiting for " + handler.Listed(alive), false, nil
	default:
		return "", false, s.withLeftovers(ctx, notFound)
	}
}

func (s *session) progressOfPruning(
	ctx context.Context,
	policy *v1alpha1.RolloutPolicy,
	deleted v1alpha1.Prunable,
	pending []string,
) (line string, done bool, err error) {
	progress := rollout.Progress(policy, v1alpha1.Tombstone(deleted.Name, deleted.UID, deleted.Rollout))

	// For a NodeConfig without spec.rollout, an agent has no report until it has noticed the deletion. Agents stagger
	// their runs, so the absence of reports means nothing for this long.
	const noticeTime = 70 * time.Second

	// If maxFailed allows failures, the rollout finishes although the failed nodes have not pruned the NodeConfig.
	onlyFailuresLeft := progress.Is(v1alpha1.RolloutFinished) && len(pending) > 0

	switch {
	case deleted.DeletionTime == nil:
		return "the NodeConfig is deleted; waiting for the controller to confirm the deletion", false, nil
	case progress.Is(v1alpha1.RolloutHalted), progress.Is(v1alpha1.RolloutStalled), onlyFailuresLeft:
		err := fmt.Errorf("the pruning of the deleted NodeConfig has stopped: %s; apply the NodeConfig again, or run: keel rollout prune %s",
			progress.Message, s.name)

		return "", false, &report.ExitError{Code: report.ExitFailed, Err: err}
	case len(pending) > 0 && progress != nil:
		return fmt.Sprintf("the NodeConfig is deleted; "+
			"nodes left to prune it: %d; %s", len(pending), progress.Message), false, nil
	case len(pending) > 0:
		return "the NodeConfig is deleted; waiting for " + handler.Listed(pending), false, nil
	case deleted.Rollout == nil && s.now().Sub(deleted.DeletionTime.Time) < noticeTime:
		return "the NodeConfig is deleted; waiting for all agents to notice", false, nil
	}

	kept, err := s.orphaned(ctx)
	if kept != "" {
		return "the NodeConfig is deleted; " + controller.WithPruneHint(kept, s.name, true), true, nil
	}
	if err != nil {
		return "", false, err
	}

	return "the NodeConfig is deleted, and pruned from all nodes", true, nil
}
