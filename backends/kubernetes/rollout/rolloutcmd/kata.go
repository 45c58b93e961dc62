package rolloutcmd

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/report"
)

func kataConfigKind() kind {
	get := func(ctx context.Context, s *session) (client.Object, *v1alpha1.NodeConfig, error) {
		kc, err := s.kataConfig(ctx)

		nc := kc.RolloutSubject()
		nc.Status.Counts = kc.Status.Counts
		nc.Status.Conditions = kc.Status.Conditions

		return kc, nc, err
	}

	return kind{name: v1alpha1.KataConfigKind, example: "kata", get: get}
}

func (s *session) kataConfig(ctx context.Context) (*v1alpha1.KataConfig, error) {
	kc := new(v1alpha1.KataConfig)
	return kc, kubeclient.ExitError(s.Get(ctx, client.ObjectKey{Name: s.name}, kc))
}

// kataContent returns the KataConfig and the content of its source. The content is nil if the source is missing, or if
// the user may not read it.
func (s *session) kataContent(ctx context.Context) (*v1alpha1.KataConfig, []byte, error) {
	kc, err := s.kataConfig(ctx)
	if err != nil {
		return nil, nil, err
	}

	source := katasource.NewObject(kc.Ref())

	err = s.Get(ctx, client.ObjectKeyFromObject(source), source)
	if apierrors.IsForbidden(err) {
		s.warn("an edit of the source in the last minute may not be reflected: " + report.OneLine(err))
		err = nil
	}

	return kc, katasource.Content(source, kc.Spec.Source.Key), kubeclient.ExitError(client.IgnoreNotFound(err))
}

// latestKataRevision computes the revision ID that the agents will report once they have seen the
// KataConfig's current ConfigMap or Secret. It returns "" if that content is unavailable, or if the
// KataConfig has no rollout.
func (s *session) latestKataRevision(ctx context.Context) (string, error) {
	kc, content, err := s.kataContent(ctx)
	if err != nil || content == nil || kc.Spec.Rollout == nil {
		return "", err
	}

	return nodeconfig.RevisionID(katasource.NodeConfig(kc, content))
}

// kataSurvey returns the controller's summary from the status of the KataConfig. It returns nil if that summary does
// not yet describe the given generation and the current content of the source.
func (s *session) kataSurvey(ctx context.Context, generation int64) (*controller.ConfigSurvey, error) {
	kc, content, err := s.kataContent(ctx)
	if err != nil {
		return nil, err
	}

	ready := meta.FindStatusCondition(kc.Status.Conditions, v1alpha1.ReadyCondition)
	otherContent := content != nil && kc.Status.ContentHash != kata.Hash(content)
	observed := ready != nil && ready.ObservedGeneration == generation

	if !observed || kc.Status.Counts == nil || otherContent {
		return nil, nil
	}

	return &controller.ConfigSurvey{Name: kc.Name, Counts: *kc.Status.Counts, Ready: *ready}, nil
}
