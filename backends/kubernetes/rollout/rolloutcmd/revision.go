package rolloutcmd

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/report"
)

// missingData is the placeholder revision ID for a NodeConfig that refers to a missing ConfigMap or
// Secret. It equals no revision that an agent reports.
const missingData = "missing"

// latestRevision computes the revision that the agents will report once they have seen the current ConfigMaps and
// Secrets. An edit of that data does not change the generation, so only the revision reveals it. The result is "" if
// the NodeConfig refers to no such data, or if the user may not read the data.
func (s *session) latestRevision(ctx context.Context, nc *v1alpha1.NodeConfig) (string, error) {
	if s.kind.name == v1alpha1.KataConfigKind {
		return s.latestKataRevision(ctx)
	}

	if len(nc.Spec.ConfigMaps)+len(nc.Spec.Secrets) == 0 {
		return "", nil
	}

	var readErr error
	id, err := nodeconfig.RevisionID(nc, func(key string) (*v1alpha1.Data, error) {
		data, err := s.readData(ctx, key)
		if err == nil {
			return data, readErr
		}

		if readErr == nil {
			readErr = client.IgnoreNotFound(err)
		}

		return nil, readErr
	})

	switch {
	case apierrors.IsForbidden(readErr):
		s.warn("a very recent edit of referenced data may not be reflected: " + report.OneLine(readErr))
		return "", nil
	case err != nil:
		return missingData, kubeclient.ExitError(readErr)
	}

	return id, nil
}

// readData fetches a ConfigMap, or only the metadata of a Secret. For the format of the key, see v1alpha1.Data.Key.
func (s *session) readData(ctx context.Context, key string) (*v1alpha1.Data, error) {
	kind, path, _ := strings.Cut(key, " ")
	var name client.ObjectKey
	name.Namespace, name.Name, _ = strings.Cut(path, "/")

	if kind == v1alpha1.SecretKind {
		secret := metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: kind}}
		err := s.Get(ctx, name, &secret)
		return &v1alpha1.Data{UID: secret.UID, ResourceVersion: secret.ResourceVersion}, err
	}

	var configMap corev1.ConfigMap
	err := s.Get(ctx, name, &configMap)
	return kubesource.FromConfigMap(&configMap), err
}
