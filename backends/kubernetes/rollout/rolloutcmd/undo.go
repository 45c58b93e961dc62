package rolloutcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// maxUndoOutage is how long an undo waits for an API server that has stopped answering. A control-plane node needs a few
// minutes to restart its API server, or to reboot.
const maxUndoOutage = 10 * time.Minute

type undoSettings struct {
	kubeclient.Flags
	DryRun            bool          `flag:"dry-run" usage:"show the planned changes without making them; also what cannot be undone"`
	ReleaseNewNodes   bool          `flag:"release-new-nodes" usage:"let new nodes run pods even if they have no revision of the object"`
	AllowControlPlane bool          `flag:"allow-control-plane" usage:"undo a revision that is only for control-plane nodes"`
	Timeout           time.Duration `flag:"timeout" usage:"how long to wait; 0 means no limit"`
}

func (k kind) undoAction() plugin.RolloutAction {
	return plugin.RolloutAction{
		Long: `In a Kubernetes cluster, this command halts the rollout of the latest revision.
Each node that the revision has changed then restores its previous state from
its own records, within the budgets of the RolloutPolicy.

The command does not edit the object, so it works even while the faulty version
is still in Git. Afterwards, correct the object, or continue the rollout with
keel rollout retry.

Going back can harm a control plane. If all selected nodes belong to it, the
command warns, and changes nothing without --allow-control-plane.

The exit code is 0 if no node has the revision any more, 16 if something could
not be undone, and 13 if nodes are still rolling back when --timeout expires.`,
		Example: k.examples(`  # With a kubeconfig, undo the latest revision of {object}
  keel rollout undo {argument}

  # Preview that undo without changing any node
  keel rollout undo {argument} --dry-run`),
		Settings: func() any { return &undoSettings{} },
		Run: func(ctx context.Context, env plugin.Env, name string, settings any) error {
			flags := settings.(*undoSettings)

			s, err := k.connect(env, name, flags.Flags)
			if err != nil {
				return err
			}

			return s.undo(ctx, env.Out, flags)
		},
	}
}

func (s *session) undo(ctx context.Context, out io.Writer, flags *undoSettings) error {
	nc, err := s.withRollout(ctx)
	if err != nil {
		return s.withLeftovers(ctx, err)
	}
	if nc.Spec.Suspend {
		return report.Invalid(errors.New("cannot undo, because no node changes while spec.suspend is true: " +
			"set spec.rollout.paused instead"))
	}

	nodes, err := s.selectedNodes(ctx, nc)
	if err != nil {
		return err
	}

	plan, err := planUndo(nc, nodes, flags.ReleaseNewNodes)
	if err != nil {
		return s.withLeftovers(ctx, &report.ExitError{Code: report.ExitFailed, Err: err})
	}

	for _, line := range plan.lines() {
		_, _ = fmt.Fprintln(out, document.Printable(line)) // see plugin.Env
	}

	if plan.targetsControlPlane {
		s.warn("this undo changes the control plane, which may have stored data that it can read only with this revision, " +
			"such as encrypted Secrets. Each node keeps the revision's files in " + v1alpha1.UndoneDir)
	}

	if flags.DryRun {
		return nil
	}
	if plan.targetsControlPlane && !flags.AllowControlPlane {
		return report.Invalid(errors.New("nothing was undone: to change the control plane, add --allow-control-plane"))
	}

	if err := s.requestUndo(ctx, nc, plan); err != nil {
		return err
	}

	return s.awaitUndo(ctx, out, nc, plan, flags.Timeout)
}

// requestUndo marks the rollout as undone in the status of the RolloutPolicy. It retries after a conflict, because the
// controller writes the same status.
func (s *session) requestUndo(ctx context.Context, nc *v1alpha1.NodeConfig, plan *undoPlan) error {
	return wait.Poll{Interval: 100 * time.Millisecond, Timeout: requestTimeout}.Until(ctx, func() (bool, error) {
		policy, err := s.policy(ctx)
		if err != nil {
			return false, err
		}
		if policy.ResourceVersion == "" {
			return false, errors.New("there is no RolloutPolicy: check that the controller runs")
		}

		markUndone(&policy.Status, nc, plan, s.now())

		err = s.Status().Update(ctx, policy)
		if apierrors.IsConflict(err) {
			return false, nil
		}

		return true, kubeclient.ExitError(err)
	})
}

// markUndone sets Undo in the policy's records of the revision. A completed rollout no longer has a record, so
// markUndone adds one.
func markUndone(status *v1alpha1.RolloutPolicyStatus, nc *v1alpha1.NodeConfig, plan *undoPlan, now time.Time) {
	for _, id := range plan.rollouts {
		recorded := slices.ContainsFunc(status.Rollouts, func(p v1alpha1.RolloutProgress) bool {
			return p.UID == nc.UID && p.Revision == id
		})

		if recorded {
			continue
		}

		status.Rollouts = append(status.Rollouts, v1alpha1.RolloutProgress{
			NodeConfig:         nc.Name,
			UID:                nc.UID,
			Revision:           id,
			ObservedGeneration: nc.Generation,
			State:              v1alpha1.RolloutHalted,
			Message:            "revision " + id + " is undone",
			StartTime:          metav1.NewTime(now),
			FirstSlotID:        status.LastSlotID + 1,
		})
	}

	for i := range status.Rollouts {
		p := &status.Rollouts[i]
		concerned := p.Revision == plan.revision || slices.Contains(plan.rollouts, p.Revision)

		if p.UID == nc.UID && concerned {
			p.Undo = &plan.Undo
		}
	}
}

// awaitUndo waits until all nodes have finished rolling back. It returns an error if the nodes' own reports show that
// something was not undone.
func (s *session) awaitUndo(
	ctx context.Context,
	out io.Writer,
	nc *v1alpha1.NodeConfig,
	plan *undoPlan,
	timeout time.Duration,
) error {
	var problems []string
	last := ""
	answered := s.now()

	err := wait.Poll{Interval: pollInterval, Timeout: timeout}.Until(ctx, func() (bool, error) {
		nodes, err := s.selectedNodes(ctx, nc)
		// The undo may be restarting the API server.
		line := "the API server is unreachable; retrying"

		if err != nil && !s.outage.explains(err, s.now()) {
			return false, err
		}

		if err != nil && s.now().Sub(answered) > maxUndoOutage {
			return false, fmt.Errorf("the API server has not answered for %s: %w; if the undo has broken the API server, restore its files from %s on the control-plane nodes",
				maxUndoOutage, err, v1alpha1.UndoneDir)
		}

		if err == nil {
			var pending []string

			answered = s.now()
			pending, problems = plan.progress(nc, nodes)
			if len(pending) == 0 {
				return true, nil
			}

			line = "waiting for " + handler.Listed(pending)
			s.warnOfMissingController(ctx)
		}

		if line != last {
			_, _ = fmt.Fprintln(out, document.Printable(line)) // see plugin.Env
			last = line
		}

		return false, nil
	})

	switch {
	case errors.Is(err, wait.ErrTimeout):
		err = fmt.Errorf("the undo is not complete, and continues in the cluster: see keel rollout status %s", s.argument())
		return &report.ExitError{Code: report.ExitIncomplete, Err: s.withCause(ctx, err)}
	case err != nil:
		return err
	case len(problems) > 0:
		slices.Sort(problems)
		err = fmt.Errorf("not everything was undone: %s", handler.Listed(problems))

		return &report.ExitError{Code: report.ExitFailed, Err: err}
	}

	_, err = fmt.Fprintf(out, "revision %s is undone; the %s still declares it, so correct that object next\n",
		document.Printable(plan.revision), s.kind.name)

	return err
}

// hasOpenSlot reports whether the controller has told n to update nc, and the agent has not
// responded yet. Such a node may begin to update at any moment.
func hasOpenSlot(nc *v1alpha1.NodeConfig, n *rollout.Node) bool {
	slot, open := n.State.OpenSlot()
	return open && slot.Covers(nc.Name)
}
