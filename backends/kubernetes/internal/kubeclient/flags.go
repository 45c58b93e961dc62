package kubeclient

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// Flags are kubectl's connection flags. Commands that an operator runs, such as keel rollout, embed them in their
// settings.
type Flags struct {
	Kubeconfig string `flag:"kubeconfig" usage:"path to a kubeconfig; defaults to $KUBECONFIG or ~/.kube/config"`
	Context    string `flag:"context" usage:"name of the kubeconfig context to use"`
	Cluster    string `flag:"cluster" usage:"name of the kubeconfig cluster to use"`
	User       string `flag:"user" usage:"name of the kubeconfig user to use"`
	As         string `flag:"as" usage:"username to impersonate"`
}

// Config loads the configuration by kubectl's rules.
func (f Flags) Config() (*rest.Config, error) {
	config, err := f.loader().ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		err = errors.New("no kubeconfig found: set --kubeconfig or $KUBECONFIG")
	}

	return config, err
}

// IsConfigured reports whether the environment selects a cluster without any flags, for example through $KUBECONFIG or
// ~/.kube/config. It returns true even if that configuration is unusable.
func IsConfigured() bool {
	_, err := Flags{}.loader().ClientConfig()
	return !clientcmd.IsEmptyConfig(err) || os.Getenv(clientcmd.RecommendedConfigPathEnvVar) != ""
}

// Pinned returns a copy of the flags that names the kubeconfig and the context explicitly. The copy still selects the
// same cluster in another shell or after kubectl config use-context. If $KUBECONFIG lists several files, the kubeconfig
// is not filled in, because the flag accepts only one file.
func (f Flags) Pinned() Flags {
	if files := filepath.SplitList(os.Getenv(clientcmd.RecommendedConfigPathEnvVar)); len(files) == 1 {
		f.Kubeconfig = cmp.Or(f.Kubeconfig, files[0])
	}

	if raw, err := f.loader().RawConfig(); err == nil { // Config reports the error
		f.Context = cmp.Or(f.Context, raw.CurrentContext)
	}

	return f
}

func (f Flags) loader() clientcmd.ClientConfig {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = f.Kubeconfig

	overrides := &clientcmd.ConfigOverrides{CurrentContext: f.Context}
	overrides.Context.Cluster = f.Cluster
	overrides.Context.AuthInfo = f.User
	overrides.AuthInfo.Impersonate = f.As

	return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, overrides)
}
