package controller

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// workloadRequestTimeout bounds how long an unreachable cluster occupies a worker.
const workloadRequestTimeout = 10 * time.Second

// workloadCluster is the state kept between reconciles of one workload cluster.
type workloadCluster struct {
	key client.ObjectKey // the machines' namespace and spec.clusterName
	// secrets says where to find the kubeconfig. It is kept after the last machine is deleted, because that machine's
	// Node still has to be released.
	secrets     []secretKeyRef
	lastClaimed time.Time
	progress    progressTracker
	lastEvents  map[types.UID]machineEvent

	kubeconfig []byte
	client     client.Client
}

type machineEvent struct {
	action string
	reason string
}

// kubeconfigSecrets returns where to find a cluster's kubeconfig, in order of preference.
func kubeconfigSecrets(cluster string, machines []*scheduledMachine) []secretKeyRef {
	const defaultKey = "value"
	for _, m := range machines {
		if ref := m.Spec.KubeconfigSecretRef; ref.Name != "" {
			return []secretKeyRef{{Name: ref.Name, Key: cmp.Or(ref.Key, defaultKey)}}
		}
	}

	// 5-Spot documents the first name; Cluster API creates the second.
	return []secretKeyRef{
		{Name: "kubeconfig-" + cluster, Key: defaultKey},
		{Name: cluster + "-kubeconfig", Key: defaultKey},
	}
}

// connect creates the client, or replaces it if the kubeconfig has changed.
func (w *workloadCluster) connect(ctx context.Context, management client.Reader) error {
	kubeconfig, err := w.readKubeconfig(ctx, management)
	if err != nil || bytes.Equal(kubeconfig, w.kubeconfig) {
		return err
	}

	config, err := parseKubeconfig(kubeconfig)
	if err != nil {
		return err
	}

	config.UserAgent = component
	config.Timeout = workloadRequestTimeout
	config.QPS = clientQPS
	config.Burst = clientBurst

	c, err := client.New(config, client.Options{})
	if err != nil {
		return err
	}

	w.kubeconfig = kubeconfig
	w.client = c
	return nil
}

// readKubeconfig returns the workload cluster's kubeconfig from the first of its Secrets that is available. If there is
// none, it fails. Falling back to the management cluster would be unsafe, because that cluster may have Nodes with the
// same names.
func (w *workloadCluster) readKubeconfig(ctx context.Context, management client.Reader) ([]byte, error) {
	var errs []error
	for _, ref := range w.secrets {
		var secret corev1.Secret
		key := client.ObjectKey{Namespace: w.key.Namespace, Name: ref.Name}
		err := management.Get(ctx, key, &secret)

		switch {
		case kubeclient.IsObjectNotFound(err), apierrors.IsForbidden(err): // RBAC may allow only the other name
			errs = append(errs, err)
		case err != nil:
			return nil, fmt.Errorf("get Secret %s: %w", key, err)
		case len(secret.Data[ref.Key]) == 0:
			return nil, fmt.Errorf("kubeconfig Secret %s has no key %s", key, ref.Key)
		default:
			return secret.Data[ref.Key], nil
		}
	}

	return nil, fmt.Errorf("no kubeconfig for cluster %s: %w", w.key.Name, errors.Join(errs...))
}

// parseKubeconfig parses an untrusted kubeconfig. It rejects file references and credential
// plugins, which would let the author read files or run commands in the controller's pod.
func parseKubeconfig(data []byte) (*rest.Config, error) {
	config, err := clientcmd.Load(data)
	if err != nil {
		return nil, errors.New("invalid kubeconfig: not a YAML document of kind Config") // err may quote a token
	}

	for name, c := range config.Clusters {
		if c.CertificateAuthority != "" {
			return nil, fmt.Errorf("invalid kubeconfig: cluster %s refers to a file: use certificate-authority-data",
				name)
		}
	}

	for name, u := range config.AuthInfos {
		readsFile := u.ClientCertificate != "" || u.ClientKey != "" || u.TokenFile != ""
		runsCommand := u.Exec != nil || u.AuthProvider != nil
		if readsFile || runsCommand {
			return nil, fmt.Errorf(
				"invalid kubeconfig: user %s refers to a file or a command: use token, or client-certificate-data and client-key-data",
				name)
		}
	}

	return clientcmd.NewDefaultClientConfig(*config, &clientcmd.ConfigOverrides{}).ClientConfig()
}
