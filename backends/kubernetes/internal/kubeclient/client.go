// Package kubeclient connects the node and kata agents to the API server. A Client makes uncached requests and runs
// each Watch so that it recovers quickly from an outage. An EventRecorder sends Events. Commands such as keel rollout
// use only the connection Flags and the helpers for errors.
//
// Requests use controller-runtime's client with a static RESTMapper, so there is no discovery. Watches use plain
// reflectors, because informers keep a second copy of every object and back off for up to a minute after an outage.
package kubeclient

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/transport"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// namespaceFile contains the namespace of the current pod.
const namespaceFile = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"

// ErrNotPod is returned when there is neither a kubeconfig nor an in-cluster
// configuration.
var ErrNotPod = errors.New("not running in a pod: set --kubeconfig")

// Options configures a Client.
type Options struct {
	// Agent is the User-Agent header.
	Agent string
	// Name is the Node name. The timing of the client's /readyz probes is derived from it, so that the agents of a
	// cluster do not all probe at once.
	Name string
	// Scheme contains the types that the client uses. Call metav1.AddToGroupVersion for each of its group versions.
	Scheme *runtime.Scheme
	// Rate limits the requests per second, with a burst of five times as many. It defaults
	// to 20; a negative value disables the limit.
	Rate float32
	// Log receives a line when a watch starts failing and when it recovers.
	Log *slog.Logger
}

// Client is a connection to one API server that tracks whether the server is reachable.
// It is safe for concurrent use.
type Client struct {
	// Server is the URL of the API server.
	Server string
	// Namespace is the namespace of the pod or the kubeconfig context, if known.
	Namespace string

	log    *slog.Logger
	api    client.Client
	config *rest.Config
	groups map[schema.GroupVersion]*rest.RESTClient // for reflectors and non-resource URLs
	bound  string                                   // the Node that the token is bound to, if any

	probe   func(context.Context) error // returns nil if the server is ready
	phase   time.Duration               // offset of the probes within probeInterval
	now     func() time.Time
	running sync.WaitGroup

	mu         sync.Mutex
	outage     *outage          // nil while the server is reachable
	epoch      chan struct{}    // closed by Relist
	hasPrimary bool             // a primary Watch exists
	listing    bool             // the primary Watch has not completed the current relist
	errs       map[string]error // the latest error of each failing resource
}

// Connect returns a Client for the configuration that LoadConfig finds. It makes no
// requests.
func Connect(kubeconfig string, o Options) (*Client, error) {
	config, namespace, err := LoadConfig(kubeconfig)
	if err != nil {
		return nil, err
	}

	return New(config, namespace, o)
}

// LoadConfig loads a kubeconfig file, or the in-cluster configuration if the path is empty.
// The namespace comes from the current context, or from the pod.
func LoadConfig(kubeconfig string) (config *rest.Config, namespace string, err error) {
	if kubeconfig == "" {
		return inClusterConfig()
	}

	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(
		&clientcmd.ClientConfigLoadingRules{ExplicitPath: kubeconfig},
		&clientcmd.ConfigOverrides{},
	)

	config, err = loader.ClientConfig()
	if err == nil {
		namespace, _, err = loader.Namespace()
	}
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig %s: %w", kubeconfig, err)
	}

	return config, namespace, nil
}

func inClusterConfig() (*rest.Config, string, error) {
	config, err := rest.InClusterConfig()
	if errors.Is(err, rest.ErrNotInCluster) {
		return nil, "", ErrNotPod
	}
	if err != nil {
		return nil, "", fmt.Errorf("load in-cluster configuration: %w", err)
	}

	namespace, err := os.ReadFile(namespaceFile)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, "", err
	}

	return config, strings.TrimSpace(string(namespace)), nil
}

// New returns a Client for the given configuration, which it modifies.
func New(config *rest.Config, namespace string, o Options) (*Client, error) {
	c := &Client{
		Server:    config.Host,
		Namespace: namespace,
		config:    config,
		log:       o.Log,
		bound:     boundTo(config),
		groups:    map[schema.GroupVersion]*rest.RESTClient{},
		phase:     phase(o.Name),
		now:       clock.RealClock{}.Now,
		epoch:     make(chan struct{}),
		errs:      map[string]error{},
	}
	c.probe = c.ready

	config.UserAgent = o.Agent
	if file := config.BearerTokenFile; file != "" {
		// The kubelet rotates this file. Reload it after a 401, and otherwise once a minute.
		config.BearerToken = ""
		config.BearerTokenFile = ""
		token := transport.NewCachedFileTokenSource(file)
		config.Wrap(transport.ResettableTokenSourceWrapTransport(token))
	}

	config.QPS = cmp.Or(o.Rate, 20)
	config.Burst = int(5 * config.QPS)
	config.ContentType = runtime.ContentTypeJSON
	config.WarningHandler = rest.NoWarnings{}

	httpClient, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}

	c.api, err = client.New(config, client.Options{
		Log:        logr.FromSlogHandler(slog.DiscardHandler), // callers report errors
		Scheme:     o.Scheme,
		Mapper:     staticMapper(),
		HTTPClient: &http.Client{Transport: noRetry{cmp.Or(httpClient.Transport, http.DefaultTransport)}},
	})
	if err != nil {
		return nil, err
	}

	config.NegotiatedSerializer = serializer.NewCodecFactory(o.Scheme).WithoutConversion()
	for _, gv := range o.Scheme.PrioritizedVersionsAllGroups() {
		c.groups[gv], err = groupClient(config, httpClient, gv)
		if err != nil {
			return nil, err
		}
	}

	return c, nil
}

// groupClient returns a REST client for one group version.
func groupClient(config *rest.Config, httpClient *http.Client, gv schema.GroupVersion) (*rest.RESTClient, error) {
	config = rest.CopyConfig(config)
	config.GroupVersion = &gv

	config.APIPath = "/apis"
	if gv.Group == "" {
		config.APIPath = "/api"
	}

	return rest.RESTClientForConfigAndClient(config, httpClient)
}

// CheckNode returns an error if the client's ServiceAccount token is bound to a Node other than the named one. The
// agent would then apply another node's configuration to this host. Unbound and opaque tokens are accepted.
func (c *Client) CheckNode(name string) error {
	if c.bound == "" || c.bound == name {
		return nil
	}

	return fmt.Errorf(
		"node-name: %s does not match the agent's token, which is bound to %s; use that name, or the token of a pod on %s",
		name, c.bound, name)
}

// boundTo returns the name of the Node to which the ServiceAccount token in a client configuration is bound, or "" if
// the token names no Node.
func boundTo(config *rest.Config) string {
	token := config.BearerToken
	if config.BearerTokenFile != "" { // takes precedence over BearerToken
		if data, err := os.ReadFile(config.BearerTokenFile); err == nil {
			token = strings.TrimSpace(string(data))
		}
	}

	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return ""
	}

	var claims struct {
		Kubernetes struct {
			Node struct {
				Name string `json:"name"`
			} `json:"node"`
		} `json:"kubernetes.io"`
	}

	data, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(data, &claims) != nil {
		return ""
	}

	return claims.Kubernetes.Node.Name
}
