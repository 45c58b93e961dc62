package kataagent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/wait"
)

// cachedAPI implements nodeAPI with a cache of the Node and of the source, which is the ConfigMap or Secret that holds
// the drop-in's content. A watch keeps the Node current. The source is watched too if RBAC allows that, and polled
// otherwise.
type cachedAPI struct {
	client       *kubeclient.Client
	nodeName     string
	pollInterval time.Duration
	now          func() time.Time
	woken        wait.Signal // signalled when dirty is set
	dirty        atomic.Bool // the reference, rollout, boot ID or watched content has changed

	mu           sync.Mutex
	nodeUID      types.UID
	nodeBootID   string
	nodeRuntime  string // containerRuntimeVersion
	cachedNode   *node  // nil until the watch delivers the Node, and after the Node is deleted
	watchErr     error
	cachedSource *sourceCache
}

// sourceCache holds the last known content of a ConfigMap or Secret.
type sourceCache struct {
	ref       kata.Ref
	content   []byte
	readAt    time.Time // zero if the content must be read again
	watched   bool      // a watch keeps the content current
	stopWatch func()
}

// connect returns a cachedAPI with an empty cache. It sends no requests to the API server.
func connect(
	kubeconfig, nodeName, version string,
	pollInterval time.Duration,
	now func() time.Time,
	log *slog.Logger,
) (*cachedAPI, error) {
	scheme := runtime.NewScheme()

	err := errors.Join(corev1.AddToScheme(scheme), coordinationv1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme))
	if err != nil {
		return nil, err
	}

	c, err := kubeclient.Connect(kubeconfig, kubeclient.Options{
		Agent:  component + "/" + version,
		Name:   nodeName,
		Scheme: scheme,
		Log:    log,
	})
	if err != nil {
		return nil, err
	}

	return &cachedAPI{
		client:       c,
		nodeName:     nodeName,
		pollInterval: pollInterval,
		now:          now,
		woken:        wait.NewSignal(),
	}, nil
}

// watchNode starts a background watch that keeps the cached Node current until ctx is cancelled.
func (c *cachedAPI) watchNode(ctx context.Context) {
	c.client.StartWatch(ctx, kubeclient.Watch{
		Group:    corev1.SchemeGroupVersion,
		Resource: "nodes",
		Name:     c.nodeName,
		Example:  &corev1.Node{},
		Primary:  true,
		Store: &kubeclient.ObjectStore[corev1.Node]{OnChange: func(n *corev1.Node, _ bool) {
			c.onNode(ctx, n)
		}},
		OnResult: func(err error) {
			c.client.RecordResult("nodes "+c.nodeName, err)

			c.mu.Lock()
			defer c.mu.Unlock()

			c.watchErr = err
		},
	})
}

// onNode caches the Node from a watch event; n is nil if the Node does not exist. It wakes the
// agent if the Node appears, disappears or reboots, or if the controller's annotations name new
// content or a new rollout.
func (c *cachedAPI) onNode(ctx context.Context, n *corev1.Node) {
	// The agent's own annotations must not wake it, or they would cut short the backoff after a
	// failed restart.
	c.mu.Lock()
	defer c.mu.Unlock()

	var after *node
	if n != nil {
		after = new(newNode(n.ObjectMeta))
		c.nodeUID = n.UID
		c.nodeRuntime = n.Status.NodeInfo.ContainerRuntimeVersion

		if id := n.Status.NodeInfo.BootID; id != c.nodeBootID {
			c.nodeBootID = id
			c.wake()
		}
	}

	before := c.cachedNode
	c.cachedNode = after
	differs := func(key string) bool { return before.keys[key] != after.keys[key] }

	switch {
	case before == nil, after == nil, differs(kata.RefAnnotation), differs(kata.RolloutAnnotation):
		c.watchSource(ctx)
		c.wake()
	case !maps.Equal(before.keys, after.keys) && c.cachedSource != nil && !c.cachedSource.watched:
		c.cachedSource.readAt = time.Time{}
	}
}

func (c *cachedAPI) wake() {
	c.dirty.Store(true)
	c.woken.Notify()
}

// watchSource starts to watch the ConfigMap or Secret that the Node's annotation names, and drops
// the previous one from the cache. If RBAC forbids the watch, as Keel's default rules do,
// cachedAPI.source polls instead. The caller must hold c.mu.
func (c *cachedAPI) watchSource(ctx context.Context) {
	if c.cachedSource != nil {
		c.cachedSource.stopWatch()
		c.cachedSource = nil
	}

	if c.cachedNode == nil {
		return
	}

	ref, err := kata.ParseRef(c.cachedNode.keys[kata.RefAnnotation])
	if err != nil {
		return
	}

	cached := &sourceCache{ref: ref}
	update := func(obj client.Object) {
		c.mu.Lock()
		defer c.mu.Unlock()

		cached.content = katasource.Content(obj, ref.Key)
		cached.readAt = c.now()
		cached.watched = true
		c.wake()
	}

	w := kubeclient.Watch{
		Group:     corev1.SchemeGroupVersion,
		Resource:  resource(ref),
		Namespace: ref.Namespace,
		Name:      ref.Name,
		Example:   katasource.NewObject(ref),
	}

	if ref.Kind == kata.Secret {
		w.Store = &kubeclient.ObjectStore[corev1.Secret]{
			OnChange: func(s *corev1.Secret, _ bool) { update(cmp.Or(s, &corev1.Secret{})) },
		}
	} else {
		w.Store = &kubeclient.ObjectStore[corev1.ConfigMap]{
			OnChange: func(m *corev1.ConfigMap, _ bool) { update(cmp.Or(m, &corev1.ConfigMap{})) },
		}
	}

	w.OnResult = func(err error) {
		c.mu.Lock()
		defer c.mu.Unlock()

		if apierrors.IsForbidden(err) {
			cached.stopWatch()
		}
		if err != nil {
			cached.watched = false
		}
	}

	c.cachedSource = cached
	cached.stopWatch = c.client.StartWatch(ctx, w)
}

// bootID returns the boot ID that the kubelet reports, or "" if the watch has not seen one.
func (c *cachedAPI) bootID() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodeBootID
}

// runtimeVersion returns the containerRuntimeVersion that the kubelet reports, or "" if it is unknown.
func (c *cachedAPI) runtimeVersion() string {
	c.mu.Lock()
	defer c.mu.Unlock()

	return c.nodeRuntime
}

func resource(ref kata.Ref) string { return strings.ToLower(ref.Kind) + "s" }

// node implements nodeAPI by returning the cached Node. While the watch is failing, it returns the watch's error and
// sends no request, so that thousands of agents do not overload a recovering API server. It does send a request if the
// fresh argument is true, or if RBAC forbids the watch.
func (c *cachedAPI) node(ctx context.Context, fresh bool) (node, error) {
	c.mu.Lock()
	cached := c.cachedNode
	watchErr := c.watchErr
	c.mu.Unlock()

	if !fresh && !apierrors.IsForbidden(watchErr) {
		if watchErr != nil {
			return node{}, watchErr
		}
		if cached != nil {
			return *cached, nil
		}
	}

	obj := new(corev1.Node)
	err := c.client.Get(ctx, client.ObjectKey{Name: c.nodeName}, obj)
	if kubeclient.IsObjectNotFound(err) {
		return node{}, fmt.Errorf("%w: check --node-name", err)
	}
	if err != nil {
		return node{}, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.nodeUID = obj.UID
	c.nodeRuntime = obj.Status.NodeInfo.ContainerRuntimeVersion

	return newNode(obj.ObjectMeta), nil
}

func (c *cachedAPI) nodeMetadata() *metav1.PartialObjectMetadata {
	return &metav1.PartialObjectMetadata{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: c.nodeName},
	}
}

func (c *cachedAPI) nodeReference() corev1.ObjectReference {
	c.mu.Lock()
	defer c.mu.Unlock()
	return corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: c.nodeName, UID: c.nodeUID}
}

func (c *cachedAPI) patch(ctx context.Context, n node, changes map[string]any) (node, error) {
	labels := map[string]any{}
	annotations := map[string]any{}
	for key, value := range changes {
		if key == kata.Label {
			labels[key] = value
		} else {
			annotations[key] = value
		}
	}

	body, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": n.version, "labels": labels, "annotations": annotations},
	})
	if err != nil {
		return node{}, err
	}

	obj := c.nodeMetadata()
	err = c.client.Patch(ctx, obj, client.RawPatch(types.MergePatchType, body))
	if apierrors.IsConflict(err) {
		err = errConflict
	}

	return newNode(obj.ObjectMeta), err
}

// source implements nodeAPI by reading the referenced ConfigMap or Secret. It returns nil content without an error only
// if the API server confirms that the object or key does not exist, because the agent then deletes the drop-in.
func (c *cachedAPI) source(ctx context.Context, ref kata.Ref, fresh bool) ([]byte, error) {
	var options metav1.GetOptions

	c.mu.Lock()
	cached := c.cachedSource
	if !fresh && cached != nil && cached.ref == ref {
		upToDate := cached.watched || c.now().Sub(cached.readAt) < c.pollInterval
		if !cached.readAt.IsZero() && upToDate {
			defer c.mu.Unlock()
			return cached.content, nil
		}

		// Let the API server answer a poll from its own cache. A stale answer is harmless, because the agent reads the
		// source again with fresh set before it changes anything.
		options.ResourceVersion = "0"
	}

	c.mu.Unlock()

	obj := katasource.NewObject(ref)
	err := c.client.Get(ctx, client.ObjectKeyFromObject(obj), obj, &client.GetOptions{Raw: &options})
	if err != nil && !kubeclient.IsObjectNotFound(err) {
		return nil, err
	}

	content := katasource.Content(obj, ref.Key)

	c.mu.Lock()
	defer c.mu.Unlock()

	if cached := c.cachedSource; cached != nil && cached.ref == ref && !cached.watched {
		cached.content = content
		cached.readAt = c.now()
	}

	return content, nil
}
