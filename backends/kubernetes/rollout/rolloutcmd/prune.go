package rolloutcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// pruneAnnotation marks a NodeConfig on which keel rollout prune has set spec.prune. If the command is interrupted, the
// next run sees from the annotation that it has to reset the field.
const pruneAnnotation = "keel.tlspu.io/prune-once"

// reportDelay is how long an agent's list of orphaned objects may lag behind its result.
const reportDelay = 10 * time.Second

// keepTimeout is the default timeout for --keep. Agents stagger their runs, and this is long enough for all to run.
const keepTimeout = 3 * time.Minute

type pruneSettings struct {
	kubeclient.Flags
	DryRun     bool          `flag:"dry-run" usage:"show the planned changes without making them"`
	Keep       bool          `flag:"keep" usage:"acknowledge what is kept or orphaned: leave the host as it is, and stop reporting it"`
	Disruption string        `flag:"disruption" enum:"None|Drain|Reboot" usage:"what the pruning of a deleted NodeConfig may do to a node"`
	Timeout    time.Duration `flag:"timeout" usage:"how long to wait; 0 means no limit, or 3m with --keep"`
}

func (k kind) pruneAction() plugin.RolloutAction {
	return plugin.RolloutAction{
		Long: `This command sets spec.prune until all nodes have removed what the NodeConfig no
longer declares, and have restored the originals. If the NodeConfig is already
deleted, the command temporarily creates an empty one of the same name, with a
rollout. If the command is interrupted, the nodes continue to prune; run the
command again to finish.

The exit codes are those of keel rollout status, and 16 if something was kept.`,
		Example: k.examples(`  # With a kubeconfig, prune {object}
  keel rollout prune {argument}

  # Preview that pruning without changing any node
  keel rollout prune {argument} --dry-run`),
		Settings: func() any { return &pruneSettings{Disruption: string(v1alpha1.DisruptionNone)} },
		Run: func(ctx context.Context, env plugin.Env, name string, settings any) error {
			flags := settings.(*pruneSettings)

			s, err := k.connect(env, name, flags.Flags)
			if err != nil {
				return err
			}

			return pruner{s, flags}.run(ctx, env.Out)
		},
	}
}

// A pruner implements keel rollout prune. It works by editing the NodeConfig, so pruning requires the permission to
// edit NodeConfigs. The controller alone cannot make a node remove anything.
type pruner struct {
	*session
	flags *pruneSettings
}

func (p pruner) run(ctx context.Context, out io.Writer) error {
	nc, err := p.nodeConfig(ctx)
	if client.IgnoreNotFound(err) != nil {
		return err
	}

	isDeleted := apierrors.IsNotFound(err)

	work, err := p.describeWork(ctx, nc)
	if err != nil {
		return err
	}
	if work == "" {
		_, err := fmt.Fprintf(out, "no node reports that %s has left anything behind\n", p.name)
		return err
	}

	if _, err := fmt.Fprintln(out, document.Printable(work)); err != nil || p.flags.DryRun {
		return err
	}

	if p.flags.Keep {
		return p.keep(ctx, nc, isDeleted)
	}

	if isDeleted {
		err = kubeclient.ExitError(p.Create(ctx, p.placeholder()))
	} else {
		err = p.enable(ctx, nc)
	}

	if err != nil {
		return err
	}

	if err := p.status(ctx, out, &statusSettings{Watch: true, Timeout: p.flags.Timeout}); err != nil {
		return err
	}

	return p.finish(ctx)
}

// keep implements --keep. It sets v1alpha1.KeepAnnotation on the NodeConfig, waits until no node reports orphaned
// objects, and removes the annotation again.
func (p pruner) keep(ctx context.Context, nc *v1alpha1.NodeConfig, isDeleted bool) error {
	if isDeleted {
		nc = p.placeholder()
		nc.Spec.Prune = false
		nc.Spec.Rollout = nil

		if err := p.Create(ctx, nc); err != nil {
			return kubeclient.ExitError(err)
		}
	}

	base := nc.DeepCopy()
	metav1.SetMetaDataAnnotation(&nc.ObjectMeta, v1alpha1.KeepAnnotation, p.now().Format(time.RFC3339))

	if err := p.Patch(ctx, nc, client.MergeFrom(base)); err != nil {
		return kubeclient.ExitError(err)
	}

	left, err := p.awaitNoOrphans(ctx, cmp.Or(p.flags.Timeout, keepTimeout))
	if left != "" && err == nil {
		err = report.Exitf(report.ExitFailed, "still %s; check that those agents run, and try again", left)
	}

	// Remove the annotation even after an interruption. Otherwise the agents would also accept future orphans.
	ctx = context.WithoutCancel(ctx)
	base = nc.DeepCopy()
	delete(nc.Annotations, v1alpha1.KeepAnnotation)

	return errors.Join(err, kubeclient.ExitError(p.Patch(ctx, nc, client.MergeFrom(base))), p.disable(ctx))
}

// awaitNoOrphans waits until no node reports orphaned objects, and then returns "". If the timeout expires first, it
// returns a description of the remaining objects and no error.
func (p pruner) awaitNoOrphans(ctx context.Context, timeout time.Duration) (left string, _ error) {
	err := wait.Poll{Interval: pollInterval, Timeout: timeout}.Until(ctx, func() (done bool, err error) {
		left, err = p.orphaned(ctx)
		return left == "", err
	})
	if errors.Is(err, wait.ErrTimeout) {
		return left, nil
	}

	return left, err
}

// describeWork describes the orphaned objects, or an earlier pruning that is unfinished. It returns "" if there is
// nothing to do.
func (p pruner) describeWork(ctx context.Context, nc *v1alpha1.NodeConfig) (string, error) {
	description, err := p.orphaned(ctx)
	if description != "" || err != nil {
		return description, err
	}

	policy, err := p.policy(ctx)
	hasHalted := slices.ContainsFunc(policy.Status.Rollouts, func(r v1alpha1.RolloutProgress) bool {
		return r.NodeConfig == p.name && r.Leaving
	})

	wasKeeping := p.flags.Keep && metav1.HasAnnotation(nc.ObjectMeta, v1alpha1.KeepAnnotation)

	if hasHalted || wasKeeping || metav1.HasAnnotation(nc.ObjectMeta, pruneAnnotation) {
		return "an earlier pruning of " + p.name + " is not finished", err
	}

	return "", err
}

// placeholder returns a NodeConfig that declares nothing. It temporarily replaces a deleted NodeConfig, so that the
// agents prune what the deleted one has left behind.
func (p pruner) placeholder() *v1alpha1.NodeConfig {
	return &v1alpha1.NodeConfig{
		ObjectMeta: metav1.ObjectMeta{Name: p.name, Annotations: map[string]string{pruneAnnotation: "true"}},
		Spec: v1alpha1.NodeConfigSpec{
			Type:    "assert",
			Params:  v1alpha1.Params{"command": ": nothing is declared"},
			Prune:   true,
			Rollout: &v1alpha1.Rollout{Disruption: v1alpha1.Disruption(p.flags.Disruption)},
		},
	}
}

// isPlaceholder reports whether a NodeConfig is the empty stand-in from pruner.placeholder. It checks the content and
// not the annotation, because someone may have applied the real NodeConfig over the placeholder.
func (p pruner) isPlaceholder(nc *v1alpha1.NodeConfig) bool {
	return nc.Spec.Params["command"] == p.placeholder().Spec.Params["command"]
}

func (p pruner) enable(ctx context.Context, nc *v1alpha1.NodeConfig) error {
	base := nc.DeepCopy()

	switch {
	case nc.Spec.Suspend, nc.Spec.Mode == v1alpha1.ModeAudit:
		return report.Invalid(errors.New("cannot prune, because no node changes while spec.suspend is true or " +
			"spec.mode is Audit"))
	case p.isPlaceholder(nc) && nc.Spec.Rollout != nil:
		nc.Spec.Rollout.Disruption = v1alpha1.Disruption(p.flags.Disruption)
	case !nc.Spec.Prune:
		nc.Spec.Prune = true
		metav1.SetMetaDataAnnotation(&nc.ObjectMeta, pruneAnnotation, "true")
	}

	return kubeclient.ExitError(p.Patch(ctx, nc, client.MergeFrom(base)))
}

// finish reverts the command's edit of the NodeConfig. It returns an error if orphaned objects remain on the nodes.
func (p pruner) finish(ctx context.Context) error {
	kept, err := p.awaitNoOrphans(ctx, reportDelay)
	if err != nil {
		return err
	}

	if err := p.disable(ctx); err != nil || kept == "" {
		return err
	}

	return &report.ExitError{Code: report.ExitFailed, Err: errors.New(controller.WithPruneHint(kept, p.name, true))}
}

// disable resets spec.prune if this command has set it, and deletes the NodeConfig if it is a placeholder.
func (p pruner) disable(ctx context.Context) error {
	nc, err := p.nodeConfig(ctx)
	if err != nil || !metav1.HasAnnotation(nc.ObjectMeta, pruneAnnotation) {
		return err
	}

	// Turn pruning off before deleting. If someone has just applied the real NodeConfig again, the deletion then
	// removes nothing from the nodes.
	base := nc.DeepCopy()
	nc.Spec.Prune = false
	delete(nc.Annotations, pruneAnnotation)

	err = p.Patch(ctx, nc, client.MergeFrom(base))
	if err == nil && p.isPlaceholder(nc) {
		err = p.Delete(ctx, nc, client.Preconditions{UID: &nc.UID})
	}

	return kubeclient.ExitError(err)
}
