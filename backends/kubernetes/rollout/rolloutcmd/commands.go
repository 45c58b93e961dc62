// Package rolloutcmd implements the keel rollout commands.
package rolloutcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const (
	requestTimeout = 30 * time.Second
	pollInterval   = time.Second
)

// Kinds returns the kinds that keel rollout addresses in a Kubernetes cluster.
func Kinds() []plugin.RolloutKind {
	return []plugin.RolloutKind{{
		Name:    "nodeconfig",
		Aliases: []string{"nodeconfigs", "nc", "nodeconfig.keel.tlspu.io"},
		Default: true,
		Actions: map[plugin.RolloutVerb]plugin.RolloutAction{
			plugin.RolloutStatus: statusAction(),
			plugin.RolloutPlan:   planAction(),
			plugin.RolloutPause:  editAction("pause", "paused", func(r *v1alpha1.Rollout) { r.Paused = true }),
			plugin.RolloutResume: editAction("resume", "resumed", func(r *v1alpha1.Rollout) { r.Paused = false }),
			plugin.RolloutRetry:  editAction("retry", "will be retried", func(r *v1alpha1.Rollout) { r.Retry++ }),
		},
	}}
}

func editAction(verb, done string, edit func(*v1alpha1.Rollout)) plugin.RolloutAction {
	return plugin.RolloutAction{
		Example:  "  keel rollout " + verb + " nodeconfig/kubelet",
		Settings: func() any { return &kubeclient.Flags{} },
		Run: func(ctx context.Context, env plugin.Env, name string, flags any) error {
			s, err := connect(env, name, *flags.(*kubeclient.Flags))
			if err != nil {
				return err
			}

			nc, err := s.editRollout(ctx, verb, edit)
			if err != nil {
				return err
			}

			_, err = fmt.Fprintf(env.Out, "rollout of %s %s\n", nc.Name, done)
			return err
		},
	}
}

// editRollout patches spec.rollout, and warns if that is not enough to update nodes.
func (s *session) editRollout(
	ctx context.Context,
	verb string,
	edit func(*v1alpha1.Rollout),
) (*v1alpha1.NodeConfig, error) {
	nc, err := s.nodeConfig(ctx)
	if err != nil {
		return nil, err
	}
	if !rollout.Enabled(nc) {
		return nil, noRollout(nc)
	}

	base := nc.DeepCopy()
	edit(nc.Spec.Rollout)

	if err := s.Patch(ctx, nc, client.MergeFrom(base)); err != nil { // no lock: agents keep writing the status
		return nil, kubeclient.ExitError(err)
	}

	stalled := meta.IsStatusConditionTrue(base.Status.Conditions, v1alpha1.StalledCondition)
	if nc.Spec.Suspend {
		s.warn("no node updates while spec.suspend is true")
	} else if verb == "resume" && stalled {
		s.warn("resuming does not retry failed nodes: see keel rollout status " + nc.Name)
	}

	return nc, nil
}

func noRollout(nc *v1alpha1.NodeConfig) error {
	return report.Invalid(fmt.Errorf("NodeConfig %s has no rollout: set spec.rollout, and leave spec.mode at Enforce",
		nc.Name))
}

// session is a connection to a cluster, for the NodeConfig that the arguments name.
type session struct {
	client.Client
	name   string
	stderr io.Writer
	warned map[string]bool
}

// warn prints each warning once.
func (s *session) warn(text string) {
	if s.warned[text] {
		return
	}
	s.warned[text] = true

	label := report.PainterFor(s.stderr).Paint(report.Yellow, "Warning")
	_, _ = fmt.Fprintf(s.stderr, "%s: %s\n", label, document.Printable(text))
}

func connect(env plugin.Env, name string, flags kubeclient.Flags) (*session, error) {
	if err := v1alpha1.CheckName(name); err != nil {
		return nil, &report.ExitError{Code: report.ExitUsage, Err: err}
	}

	config, err := flags.Config()
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	config.Timeout = requestTimeout
	config.WarningHandler = rest.NoWarnings{}

	scheme := runtime.NewScheme()
	if err := errors.Join(corev1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}

	c, err := client.New(config, client.Options{Scheme: scheme})
	return &session{Client: c, name: name, stderr: env.Err, warned: map[string]bool{}}, err
}

func (s *session) nodeConfig(ctx context.Context) (*v1alpha1.NodeConfig, error) {
	nc := new(v1alpha1.NodeConfig)
	return nc, kubeclient.ExitError(s.Get(ctx, client.ObjectKey{Name: s.name}, nc))
}
