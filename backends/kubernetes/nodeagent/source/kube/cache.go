// Package kube reads the node agent's desired state from a Kubernetes API server. A Cache watches the NodeConfigs, the
// ConfigMaps and Secrets that they reference, and the agent's Node. A Source adapts the Cache to source.Source for keel
// node-agent. The kata agent and keel rollout use some of the helper functions.
package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	k8swait "k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/utils/clock"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/core/wait"
)

const (
	// systemNamespace is the namespace whose UID is the cluster's ID.
	systemNamespace = "kube-system"
)

// Connect returns a client for the node agent. An empty kubeconfig selects the in-cluster
// configuration.
func Connect(kubeconfig, node, agent string, log *slog.Logger) (*kubeclient.Client, error) {
	c, err := kubeclient.Connect(kubeconfig, kubeclient.Options{Agent: agent, Name: node, Scheme: Scheme(), Log: log})
	if errors.Is(err, kubeclient.ErrNotPod) {
		err = fmt.Errorf("%w, or use --source=dir", err)
	}

	return c, err
}

// Scheme returns a scheme with the API types that the node agent uses. It decodes NodeConfigs only partially, to save
// memory.
func Scheme() *runtime.Scheme {
	s := runtime.NewScheme()

	metav1.AddToGroupVersion(s, corev1.SchemeGroupVersion)
	s.AddKnownTypes(corev1.SchemeGroupVersion,
		&corev1.Node{}, &corev1.NodeList{},
		&corev1.ConfigMap{}, &corev1.ConfigMapList{},
		&corev1.Secret{}, &corev1.SecretList{},
		&corev1.Namespace{},
		&corev1.Event{},
	)

	metav1.AddToGroupVersion(s, coordinationv1.SchemeGroupVersion)
	s.AddKnownTypes(coordinationv1.SchemeGroupVersion, &coordinationv1.Lease{})

	metav1.AddToGroupVersion(s, v1alpha1.GroupVersion)
	s.AddKnownTypes(v1alpha1.GroupVersion, &v1alpha1.NodeState{}, &v1alpha1.NodeStateList{})
	s.AddKnownTypeWithName(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind), &object{})
	s.AddKnownTypeWithName(v1alpha1.GroupVersion.WithKind(v1alpha1.Kind+"List"), &kubeclient.List[object, *object]{})

	return s
}

// A Cache holds the last known state of the API server. Its methods are safe for
// concurrent use and never wait for the server.
type Cache struct {
	client  *kubeclient.Client
	node    string // name of the agent's Node
	log     *slog.Logger
	notify  wait.Signal
	configs *configStore
	data    *dataStore

	running sync.WaitGroup

	mu           sync.Mutex
	nodeObject   *corev1.Node // last known Node
	deleted      bool         // the Node was deleted
	nodeSynced   bool         // the initial list of the Node is complete
	factsVersion int          // incremented when the Node or cluster facts change
	system       *corev1.Namespace
	version      *version.Info
}

// Options configures a Cache.
type Options struct {
	Client     *kubeclient.Client
	Node       string   // name of the agent's Node
	Namespaces []string // where ConfigMaps and Secrets may be read
	Log        *slog.Logger
}

// NewCache returns an empty Cache. Call Start to fill it.
func NewCache(o Options) *Cache {
	c := &Cache{client: o.Client, node: o.Node, log: o.Log, notify: wait.NewSignal()}
	c.configs = newConfigStore(o.Node, c.Wake)

	c.data = &dataStore{
		namespaces: o.Namespaces,
		changed:    c.Wake,
		log:        o.Log,
		watches:    map[string]*dataWatch{},
		modified:   map[string]bool{},
	}

	return c
}

// Start starts the watches, which run until ctx is cancelled. Call it once, before any
// other method.
func (c *Cache) Start(ctx context.Context) {
	c.data.start = func(f kubeclient.Watch) (stop func()) { return c.client.StartWatch(ctx, f) }

	c.client.StartWatch(ctx, kubeclient.Watch{
		Group:    corev1.SchemeGroupVersion,
		Resource: "nodes",
		Name:     c.node,
		Example:  &corev1.Node{},
		Store:    &kubeclient.ObjectStore[corev1.Node]{OnChange: c.setNode},
	})

	c.client.StartWatch(ctx, kubeclient.Watch{
		Group:    v1alpha1.GroupVersion,
		Resource: "nodeconfigs",
		Example:  &object{},
		Store:    c.configs,
		Primary:  true,
	})

	c.running.Go(func() { c.loadClusterFacts(ctx) })
}

// Wait blocks until all watches have exited.
func (c *Cache) Wait() {
	c.client.Wait()
	c.running.Wait()
}

// Notify returns a channel that is signalled after each change.
func (c *Cache) Notify() <-chan struct{} { return c.notify }

// Wake signals the channel that Notify returns.
func (c *Cache) Wake() {
	c.notify.Notify()
}

// Drain returns the NodeConfigs that were changed or deleted since the last call. The last result is false until the
// initial list is complete.
func (c *Cache) Drain() (changes []NodeConfig, deleted []string, synced bool) {
	return c.configs.drain()
}

// Metadata returns the cached metadata of a NodeConfig.
func (c *Cache) Metadata(name string) (Metadata, bool) { return c.configs.get(name) }

// Absent reports whether a NodeConfig is known not to exist.
func (c *Cache) Absent(name string) bool { return c.configs.absent(name) }

// WatchData watches the ConfigMaps and Secrets with these keys, and stops watching all
// others.
func (c *Cache) WatchData(keys []string) { c.data.watch(keys) }

// Data returns a watched ConfigMap or Secret, or nil if it does not exist. It returns
// source.ErrNotSynced until that is known.
func (c *Cache) Data(key string) (*v1alpha1.Data, error) { return c.data.find(key) }

// DrainData returns the keys whose Data changed since the last call.
func (c *Cache) DrainData() []string { return c.data.drain() }

// FactsVersion increases whenever the Node or cluster facts change.
func (c *Cache) FactsVersion() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.factsVersion
}

// NodeUID returns the UID of the Node, or "" if it is unknown or deleted.
func (c *Cache) NodeUID() types.UID {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.nodeObject == nil || c.deleted {
		return ""
	}

	return c.nodeObject.UID
}

// NodeUnready reports whether the Node's Ready condition is False or Unknown.
func (c *Cache) NodeUnready() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.nodeObject == nil {
		return false
	}

	return slices.ContainsFunc(c.nodeObject.Status.Conditions, func(condition corev1.NodeCondition) bool {
		return condition.Type == corev1.NodeReady && condition.Status != corev1.ConditionTrue
	})
}

// SetFacts adds the Node and cluster facts to f. It fails if they have not synced or the
// Node was never found.
func (c *Cache) SetFacts(f *facts.Facts) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.nodeObject == nil && c.nodeSynced:
		return c.noNode()
	case c.nodeObject == nil:
		return c.pending("nodes "+c.node, "the Node "+c.node)
	case c.system == nil || c.version == nil:
		return c.pending(clusterFacts, "the namespace "+systemNamespace)
	}

	f.SetNode(c.nodeObject)
	f.SetSystem(c.system)
	f.SetServer(c.client.Server, c.version)

	return nil
}

func (c *Cache) noNode() error {
	return fmt.Errorf("no Node %s in the cluster: check --node-name", c.node)
}

// pending returns the error for an object that has not been loaded yet. The error begins with name,
// and wraps source.ErrNotSynced. It also wraps the last error of the watch or request that what
// identifies, if there is one.
func (c *Cache) pending(what, name string) error {
	if err := c.client.LastError(what); err != nil {
		return fmt.Errorf("%s %w: %w", name, source.ErrNotSynced, err)
	}
	return fmt.Errorf("%s %w", name, source.ErrNotSynced)
}

// Err returns an error while a watch is failing or the Node is deleted.
func (c *Cache) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.deleted {
		return errors.Join(c.noNode(), c.client.Err())
	}

	return c.client.Err()
}

// setNode stores the Node. After a deletion, the last version stays cached.
func (c *Cache) setNode(n *corev1.Node, synced bool) {
	c.mu.Lock()

	if n != nil {
		// These fields are large and unused.
		n.ManagedFields = nil
		n.Status.Images = nil

		c.nodeObject = n
	}

	if deleted := n == nil && c.nodeObject != nil; deleted != c.deleted {
		c.deleted = deleted
		if deleted {
			c.log.Warn("Node not found; using cached facts", "node", c.node)
		}
	}

	c.nodeSynced = c.nodeSynced || synced
	c.factsVersion++
	c.mu.Unlock()
	c.Wake()
}

// clusterFacts is the key under which loadClusterFacts records its errors.
const clusterFacts = "facts of the cluster"

// loadClusterFacts reads the kube-system namespace and the server's version, from which the cluster facts come. It
// retries until it succeeds or ctx is cancelled.
func (c *Cache) loadClusterFacts(ctx context.Context) {
	// The backoff applies to error responses; WaitReady handles outages.
	backoff := k8swait.Backoff{
		Duration: time.Second,
		Factor:   2,
		Jitter:   0.5,
		Steps:    6,
		Cap:      30 * time.Second,
	}

	delay := backoff.DelayWithReset(clock.RealClock{}, 5*time.Minute)

	_ = delay.Until(ctx, true, true, func(ctx context.Context) (bool, error) {
		system, serverVersion, err := c.read(ctx)
		if ctx.Err() != nil {
			return true, nil
		}

		c.client.RecordResult(clusterFacts, err)

		if err != nil {
			c.client.WaitReady(ctx)
			return false, nil
		}

		c.mu.Lock()
		c.system = system
		c.version = serverVersion
		c.factsVersion++
		c.mu.Unlock()
		c.Wake()

		return true, nil
	})
}

func (c *Cache) read(ctx context.Context) (*corev1.Namespace, *version.Info, error) {
	ns := new(corev1.Namespace)
	if err := c.client.Get(ctx, types.NamespacedName{Name: systemNamespace}, ns); err != nil {
		return nil, nil, err
	}

	v, err := c.client.ServerVersion(ctx)
	return ns, v, err
}
