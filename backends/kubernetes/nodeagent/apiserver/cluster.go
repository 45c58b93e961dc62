// Package apiserver connects the agent of one node to the API server. It watches the
// Node, the NodeConfigs and the data that they reference, and it sends statuses and
// Events.
package apiserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/utils/clock"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/facts"
)

const (
	// answerTime is the time limit for one request.
	answerTime = 30 * time.Second
	// systemSpace is the namespace whose UID is the cluster's ID.
	systemSpace = "kube-system"
)

// Connect returns the client of the agent on a node for a kubeconfig file, or for the
// pod's credentials if the file's name is empty. agent is its name and version for the
// server's logs.
func Connect(kubeconfig, node, agent string, log *slog.Logger) (*kubeclient.Client, error) {
	c, err := kubeclient.Connect(kubeconfig, kubeclient.Options{Agent: agent, Name: node, Scheme: scheme(), Log: log})
	if errors.Is(err, kubeclient.ErrNotPod) {
		err = fmt.Errorf("%w, or manage the NodeConfigs of a directory with source=dir", err)
	}
	return c, err
}

// scheme has only the types that are read.
func scheme() *runtime.Scheme {
	s := runtime.NewScheme()
	metav1.AddToGroupVersion(s, corev1.SchemeGroupVersion)
	s.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Node{}, &corev1.NodeList{}, &corev1.ConfigMap{}, &corev1.ConfigMapList{},
		&corev1.Secret{}, &corev1.SecretList{}, &corev1.Namespace{}, &corev1.Event{})
	metav1.AddToGroupVersion(s, v1alpha1.GroupVersion)
	s.AddKnownTypes(v1alpha1.GroupVersion, &v1alpha1.NodeState{}, &v1alpha1.NodeStateList{})
	s.AddKnownTypeWithName(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind), &object{})
	s.AddKnownTypeWithName(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind+"List"), &kubeclient.List[object, *object]{})
	return s
}

// A Cluster holds the last known state of the API server. Its methods are safe for
// concurrent use and never wait for the server.
type Cluster struct {
	client  *kubeclient.Client
	node    string // name of the agent's Node
	log     *slog.Logger
	woken   chan struct{}
	configs *configs
	data    *data

	running sync.WaitGroup

	mu      sync.Mutex
	own     *corev1.Node // last known Node
	gone    bool         // the Node was deleted
	asked   bool         // the server has answered whether the Node exists
	edition int          // version of the facts of Node and cluster
	system  *corev1.Namespace
	version *version.Info
}

// Options of a Cluster.
type Options struct {
	Client     *kubeclient.Client
	Node       string   // name of the agent's Node
	Namespaces []string // of readable ConfigMaps and Secrets
	Log        *slog.Logger
}

// New returns a Cluster. Call Start to follow the API server.
func New(o Options) *Cluster {
	c := &Cluster{client: o.Client, node: o.Node, log: o.Log, woken: make(chan struct{}, 1)}
	c.configs = newConfigs(o.Node, c.wake)
	c.data = &data{namespaces: o.Namespaces, changed: c.wake, log: o.Log, watches: map[string]*datum{}, renewed: map[string]bool{}}
	return c
}

// Start follows the API server until ctx ends. Call it once, before other methods. Wait
// returns when everything that it started has ended.
func (c *Cluster) Start(ctx context.Context) {
	c.data.follow = func(f kubeclient.Watch) (stop func()) { return c.client.StartWatch(ctx, f) }
	c.client.StartWatch(ctx, kubeclient.Watch{
		Group: corev1.SchemeGroupVersion, Resource: "nodes", Name: c.node, Example: &corev1.Node{}, Store: &kubeclient.ObjectStore[corev1.Node]{OnChange: c.setNode},
	})
	c.client.StartWatch(ctx, kubeclient.Watch{Group: v1alpha1.GroupVersion, Resource: "nodeconfigs", Example: &object{}, Store: c.configs, Primary: true})
	c.running.Go(func() { c.meet(ctx) })
}

// Wait waits for the end of what Start started.
func (c *Cluster) Wait() {
	c.client.Wait()
	c.running.Wait()
}

// Woken returns a channel that has an element if anything changed since the last
// receive.
func (c *Cluster) Woken() <-chan struct{} { return c.woken }

func (c *Cluster) wake() {
	select {
	case c.woken <- struct{}{}:
	default: // there is an element already
	}
}

// Take returns NodeConfigs that are new or changed since the last call, and the names
// of deleted ones. synced is false until all were read once.
func (c *Cluster) Take() (changes []NodeConfig, gone []string, synced bool) { return c.configs.take() }

// Known returns what the watch last reported about a NodeConfig.
func (c *Cluster) Known(name string) (Known, bool) { return c.configs.get(name) }

// missing says that the server does not have a NodeConfig that is known here. If the
// watch does not report the deletion soon, everything is listed again: the watch
// follows an outdated state.
func (c *Cluster) missing(name string, uid types.UID) {
	c.client.RelistIf(func() bool {
		k, ok := c.Known(name)
		return ok && k.UID == uid
	})
}

// Want says which ConfigMaps and Secrets are needed, by their titles. The others
// are forgotten. It comes after Start.
func (c *Cluster) Want(titles []string) { c.data.want(titles) }

// Find returns a ConfigMap or Secret from Want, or nil if it does not exist. The error
// is ErrPending while that is unknown.
func (c *Cluster) Find(title string) (*v1alpha1.Data, error) { return c.data.find(title) }

// TakeData returns the titles for which Find has changed since the last call.
func (c *Cluster) TakeData() []string { return c.data.taken() }

// FactsEdition returns the version of the facts of Node and cluster.
func (c *Cluster) FactsEdition() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.edition
}

// UID returns the Node's UID; empty: unknown or deleted.
func (c *Cluster) UID() types.UID {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.own == nil || c.gone {
		return ""
	}
	return c.own.UID
}

// SetFacts sets the facts that come from the API server. The error is ErrPending while
// they are unknown, or says that the Node does not exist.
func (c *Cluster) SetFacts(f *facts.Facts) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.own == nil && c.asked:
		return c.noNode()
	case c.own == nil:
		return c.pending("nodes "+c.node, "the Node "+c.node)
	case c.system == nil || c.version == nil:
		return c.pending(clusterFacts, "the namespace "+systemSpace)
	}
	f.SetNode(c.own)
	f.SetSystem(c.system)
	f.SetServer(c.client.Server, c.version)
	return nil
}

func (c *Cluster) noNode() error {
	return fmt.Errorf("the cluster has no Node %s: is node-name right?", c.node)
}

// pending returns the error for something that is still being read, with the reason for
// the delay.
func (c *Cluster) pending(what, name string) error {
	if err := c.client.LastError(what); err != nil {
		return fmt.Errorf("%s %w: %w", name, ErrPending, err)
	}
	return fmt.Errorf("%s %w", name, ErrPending)
}

// Err returns why the known state may be outdated: a read error, or a deleted Node.
func (c *Cluster) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gone {
		return errors.Join(c.noNode(), c.client.Err())
	}
	return c.client.Err()
}

// setNode stores the Node. If it was deleted, its last content stays known.
func (c *Cluster) setNode(n *corev1.Node, synced bool) {
	c.mu.Lock()
	if n != nil {
		n.ManagedFields, n.Status.Images = nil, nil // most of its size
		c.own = n
	}
	if gone := n == nil && c.own != nil; gone != c.gone {
		c.gone = gone
		if gone {
			c.log.Warn("Node is gone; what it said last is used", "node", c.node)
		}
	}
	c.asked = c.asked || synced
	c.edition++
	c.mu.Unlock()
	c.wake()
}

// clusterFacts names what meet reads.
const clusterFacts = "facts of the cluster"

// meet reads the facts of the cluster and retries until it has them.
func (c *Cluster) meet(ctx context.Context) {
	// The back-off is for refusals. After an outage the connection wakes this
	// goroutine.
	backoff := wait.Backoff{Duration: time.Second, Factor: 2, Jitter: 0.5, Steps: 6, Cap: 30 * time.Second}
	_ = backoff.DelayWithReset(clock.RealClock{}, 5*time.Minute).Until(ctx, true, true, func(ctx context.Context) (bool, error) {
		ns, v, err := c.read(ctx)
		if ctx.Err() != nil {
			return true, nil
		}
		c.client.RecordResult(clusterFacts, err)
		if err != nil {
			c.client.WaitReady(ctx)
			return false, nil
		}
		c.mu.Lock()
		c.system, c.version = ns, v
		c.edition++
		c.mu.Unlock()
		c.wake()
		return true, nil
	})
}

func (c *Cluster) read(ctx context.Context) (*corev1.Namespace, *version.Info, error) {
	asking, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	ns, v, core := new(corev1.Namespace), new(version.Info), c.client.Group(corev1.SchemeGroupVersion)
	err := core.Get().Resource("namespaces").Name(systemSpace).Do(asking).Into(ns)
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w: give the agent's ServiceAccount get on the namespace %s", err, systemSpace)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the namespace %s: %w", systemSpace, kubeclient.StripURL(err))
	}
	data, err := core.Get().AbsPath("/version").Do(asking).Raw()
	if err == nil {
		err = json.Unmarshal(data, v)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the API server's version: %w", kubeclient.StripURL(err))
	}
	return ns, v, nil
}
