// Package kubeclient is what agents and controllers need of an API server: a client that
// survives outages, watches, requests with errors that say what to do, and Events.
//
// It uses only client-go's REST client and reflectors. An informer, or the cache of
// controller-runtime, would store every object a second time, and a single cache cannot
// watch objects by name.
package kubeclient

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/transport"
	"k8s.io/utils/clock"
)

// namespaceFile contains the namespace of the current pod.
const namespaceFile = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"

// ErrNotPod is the error of Connect outside a pod and without a kubeconfig.
var ErrNotPod = errors.New("this is not a pod: name a file with kubeconfig")

// Options of a Client.
type Options struct {
	// Agent is the name and version of the program, for the server's logs.
	Agent string
	// Who is the program in messages for operators; empty: "agent".
	Who string
	// Name is that of the Node or pod. Clients with different names probe a server that
	// is away at different times.
	Name string
	// Scheme has the types that are read, and no others: client-go's own has all of
	// Kubernetes. Each version of a group needs metav1.AddToGroupVersion.
	Scheme *runtime.Scheme
	// Rate is the number of requests a second to each API group; a burst may have five
	// times as many. 0: 20. Negative: no limit.
	Rate float32
	// Log gets a line when a resource cannot be read any more, and when it can again.
	Log *slog.Logger
}

// A Client is the connection to one API server. It sends requests, follows resources,
// and tracks whether the server answers: see Await. A program with several clusters has
// a Client for each, and none delays another. It is safe for concurrent use.
type Client struct {
	// Server is the URL of the API server.
	Server string
	// Namespace is that of the pod, or of the kubeconfig's context. Empty: unknown.
	Namespace string

	who    string
	log    *slog.Logger
	groups map[schema.GroupVersion]*rest.RESTClient
	bound  string // name of the Node that the token is bound to; empty: none

	probe   func(context.Context) error // nil: the server is ready
	phase   time.Duration               // offset of the probes
	now     func() time.Time
	running sync.WaitGroup

	mu       sync.Mutex
	outage   *outage          // nil: the server answers
	epoch    chan struct{}    // closed when everything must be listed again
	leading  bool             // there is a leading Feed
	listing  bool             // a new list was started, and the leading Feed has not got it yet
	troubles map[string]error // read errors, by what could not be read
}

// Connect returns a Client for a kubeconfig file, or for the pod's credentials if the
// file's name is empty. It sends nothing, so an unreachable API server shows later.
func Connect(kubeconfig string, o Options) (*Client, error) {
	if kubeconfig == "" {
		config, err := rest.InClusterConfig()
		if errors.Is(err, rest.ErrNotInCluster) {
			return nil, ErrNotPod
		}
		if err != nil {
			return nil, fmt.Errorf("read the pod's access to the API server: %w", err)
		}
		space, err := os.ReadFile(namespaceFile)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
		return New(config, strings.TrimSpace(string(space)), o)
	}
	c, err := load(clientcmd.NewNonInteractiveDeferredLoadingClientConfig(
		&clientcmd.ClientConfigLoadingRules{ExplicitPath: kubeconfig}, &clientcmd.ConfigOverrides{}), o)
	if err != nil {
		return nil, fmt.Errorf("kubeconfig %s: %w", kubeconfig, err)
	}
	return c, nil
}

// Parse returns a Client for the content of a kubeconfig, as from a Secret. Whoever
// writes that must not get at this program's files or run commands in it, so it may
// refer to neither. It never uses the pod's credentials.
func Parse(kubeconfig []byte, o Options) (*Client, error) {
	config, err := clientcmd.Load(kubeconfig)
	if err != nil {
		return nil, errors.New("invalid kubeconfig: not a YAML document of kind Config") // err may quote a token
	}
	for name, c := range config.Clusters {
		if c.CertificateAuthority != "" {
			return nil, fmt.Errorf("invalid kubeconfig: cluster %s refers to a file: use certificate-authority-data", name)
		}
	}
	for name, u := range config.AuthInfos {
		if u.ClientCertificate != "" || u.ClientKey != "" || u.TokenFile != "" {
			return nil, fmt.Errorf("invalid kubeconfig: user %s refers to a file: use token, or client-certificate-data and client-key-data", name)
		}
		if u.Exec != nil || u.AuthProvider != nil {
			return nil, fmt.Errorf("invalid kubeconfig: user %s gets its credentials from a command: use token, or client-certificate-data and client-key-data", name)
		}
	}
	return load(clientcmd.NewDefaultClientConfig(*config, &clientcmd.ConfigOverrides{}), o)
}

func load(from clientcmd.ClientConfig, o Options) (*Client, error) {
	config, err := from.ClientConfig()
	if err != nil {
		return nil, err
	}
	namespace, _, err := from.Namespace()
	if err != nil {
		return nil, err
	}
	return New(config, namespace, o)
}

// New returns a Client for a server and credentials. It changes config.
func New(config *rest.Config, namespace string, o Options) (*Client, error) {
	c := &Client{
		Server: config.Host, Namespace: namespace, who: cmp.Or(o.Who, "agent"), log: o.Log, bound: boundTo(config),
		groups: map[schema.GroupVersion]*rest.RESTClient{}, phase: phase(o.Name), now: clock.RealClock{}.Now,
		epoch: make(chan struct{}), troubles: map[string]error{},
	}
	c.probe = c.ready
	config.UserAgent = o.Agent
	if file := config.BearerTokenFile; file != "" {
		// The kubelet writes new tokens to this file. After a refusal it is read again
		// with the next request, but at most once a minute.
		config.BearerToken, config.BearerTokenFile = "", ""
		config.Wrap(transport.ResettableTokenSourceWrapTransport(transport.NewCachedFileTokenSource(file)))
	}
	config.QPS = cmp.Or(o.Rate, 20)
	config.Burst = int(5 * config.QPS)
	config.NegotiatedSerializer = serializer.NewCodecFactory(o.Scheme).WithoutConversion()
	for _, gv := range o.Scheme.PrioritizedVersionsAllGroups() {
		of := rest.CopyConfig(config)
		of.GroupVersion, of.APIPath = &gv, "/apis"
		if gv.Group == "" {
			of.APIPath = "/api"
		}
		group, err := rest.RESTClientFor(of)
		if err != nil {
			return nil, err
		}
		c.groups[gv] = group
	}
	return c, nil
}

// Group returns the client for the resources of an API group. Its version must be in the
// scheme. Send requests with Do.
func (c *Client) Group(gv schema.GroupVersion) rest.Interface { return c.groups[gv] }

// CheckNode returns an error if the client's token is bound to another Node than name.
// The server would refuse the statuses, but nothing else would stop an agent from
// applying another node's configuration to this machine. An unbound or unreadable token
// is accepted.
func (c *Client) CheckNode(name string) error {
	if c.bound == "" || c.bound == name {
		return nil
	}
	return fmt.Errorf("node-name: %s is another node: the agent's token is bound to %s; give that name, or a token of a pod on %s", name, c.bound, name)
}

// boundTo returns the name of the Node in a token's claims, or "".
func boundTo(config *rest.Config) string {
	token := config.BearerToken
	if config.BearerTokenFile != "" { // takes precedence over the other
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
