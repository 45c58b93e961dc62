package overview

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
)

const requestTimeout = 10 * time.Second

// access says whether the user can watch an optional resource. The pages work without these resources, but show less.
type access int

const (
	allowed access = iota
	forbidden
	notInstalled
)

type permissions struct {
	pods        access
	events      access
	kataConfigs access
}

// clusterState holds the cluster's objects as they were read at one moment. It shares its objects with the cache, so it
// is read-only.
type clusterState struct {
	time        time.Time
	permissions permissions

	nodes       []corev1.Node
	nodeStates  []v1alpha1.NodeState
	events      []corev1.Event
	policy      v1alpha1.RolloutPolicy
	nodeConfigs []controller.ConfigSurvey
	kataConfigs []controller.ConfigSurvey

	nodeAgents agents
	kataAgents agents
	controller controller.LeaseStatus
}

// connection watches a cluster and caches its objects. After the first error it is broken, and must be replaced.
type connection struct {
	live        client.Reader
	cache       cache.Cache
	permissions permissions
	lease       controller.LeaseWatch
	stop        context.CancelFunc
	broken      atomic.Pointer[error]
}

func connect(ctx context.Context, config *rest.Config) (*connection, error) {
	c := new(connection)
	options := controller.CacheOptions()

	if err := coordinationv1.AddToScheme(options.Scheme); err != nil {
		return nil, err
	}

	options.DefaultWatchErrorHandler = func(_ context.Context, _ *toolscache.Reflector, err error) {
		c.broken.Store(&err)
	}

	config = rest.CopyConfig(config)
	config.WarningHandler = rest.NoWarnings{}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return failureDetector{next, c} })

	limited := rest.CopyConfig(config)
	limited.Timeout = requestTimeout

	live, err := client.NewWithWatch(limited, client.Options{Scheme: options.Scheme})
	if err != nil {
		return nil, err
	}

	c.permissions, err = checkPermissions(ctx, live)
	if err != nil {
		return nil, err
	}

	c.broken.Store(nil) // a forbidden watch during that check is not a failure
	c.live = live

	options.Mapper = live.RESTMapper()
	options.ByObject = map[client.Object]cache.ByObject{
		&corev1.Pod{}:   agentPods(),
		&corev1.Event{}: clusterEvents(),
	}

	c.cache, err = cache.New(config, options)
	if err != nil {
		return nil, err
	}

	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	c.stop = stop
	go func() { _ = c.cache.Start(watching) }() // fails only if it was started before
	c.cache.WaitForCacheSync(watching)

	return c, nil
}

// clusterEvents returns the options for caching the Events of cluster-scoped objects. Kubernetes stores those Events in
// the namespace "default".
func clusterEvents() cache.ByObject {
	return cache.ByObject{
		Namespaces: map[string]cache.Config{metav1.NamespaceDefault: {}},
		Field:      fields.OneTermEqualSelector("involvedObject.namespace", ""),
	}
}

// checkPermissions finds out which optional resources the user can watch, and fails if a required resource cannot be
// listed. Call it before starting informers, which would retry forever if a CRD or a permission is missing.
func checkPermissions(ctx context.Context, c client.WithWatch) (p permissions, err error) {
	required := []client.ObjectList{
		&corev1.NodeList{},
		&v1alpha1.NodeConfigList{},
		&v1alpha1.NodeStateList{},
	}
	for _, list := range required {
		if err := c.List(ctx, list, client.Limit(1)); err != nil {
			return p, err
		}
	}

	p.pods, err = checkAccess(ctx, c, &corev1.PodList{}, metav1.NamespaceAll)
	if err != nil {
		return p, err
	}

	p.events, err = checkAccess(ctx, c, &corev1.EventList{}, metav1.NamespaceDefault)
	if err != nil {
		return p, err
	}

	p.kataConfigs, err = checkAccess(ctx, c, &v1alpha1.KataConfigList{}, metav1.NamespaceAll)

	return p, err
}

// checkAccess tests whether the user can list and watch a resource. An informer needs both.
func checkAccess(ctx context.Context, c client.WithWatch, list client.ObjectList, namespace string) (access, error) {
	if err := c.List(ctx, list, client.InNamespace(namespace), client.Limit(1)); err != nil {
		return accessOf(err)
	}

	fromNow := &metav1.ListOptions{ResourceVersion: list.GetResourceVersion()}

	w, err := c.Watch(ctx, list, &client.ListOptions{Namespace: namespace, Raw: fromNow})
	if err != nil {
		return accessOf(err)
	}

	w.Stop()

	return allowed, nil
}

func accessOf(err error) (access, error) {
	switch {
	case apierrors.IsForbidden(err):
		return forbidden, nil
	case meta.IsNoMatchError(err):
		return notInstalled, nil
	}

	return forbidden, err
}

func (c *connection) close() {
	if c != nil {
		c.stop()
	}
}

func (c *connection) read(ctx context.Context, now time.Time) (*clusterState, error) {
	s := &clusterState{time: now, permissions: c.permissions}

	// The policy is read without the cache, so that every read also tests the connection.
	err := c.live.Get(ctx, client.ObjectKey{Name: v1alpha1.RolloutPolicyName}, &s.policy)
	if client.IgnoreNotFound(err) != nil {
		return nil, err
	}

	if err := c.readLists(ctx, s); err != nil {
		return nil, err
	}

	s.controller, err = c.lease.Read(ctx, c.live, now, s.nodeAgents.namespace, defaultNamespace)
	if err != nil {
		return nil, err
	}

	s.nodeConfigs, err = controller.Survey(ctx, c.cache, &s.policy, s.nodeAgents.down, now)
	if err == nil && c.permissions.kataConfigs == allowed {
		s.kataConfigs, err = controller.SurveyKata(ctx, c.cache, &s.policy, s.kataAgents.down)
	}

	if broken := c.broken.Load(); broken != nil {
		return nil, *broken
	}

	return s, err
}

func (c *connection) readLists(ctx context.Context, s *clusterState) error {
	var nodes corev1.NodeList
	var states v1alpha1.NodeStateList
	var events corev1.EventList
	var pods *corev1.PodList

	lists := []client.ObjectList{&nodes, &states}

	if c.permissions.events == allowed {
		lists = append(lists, &events)
	}

	if c.permissions.pods == allowed {
		pods = new(corev1.PodList)
		lists = append(lists, pods)
	}

	for _, list := range lists {
		if err := c.cache.List(ctx, list, client.UnsafeDisableDeepCopy); err != nil {
			return err
		}
	}

	s.nodes = nodes.Items
	s.nodeStates = states.Items
	s.events = events.Items
	s.nodeAgents = newAgents(controller.NodeAgent, defaultNamespace, pods)
	s.kataAgents = newAgents(controller.KataAgent, kata.DefaultNamespace, pods)

	return nil
}

// failureDetector is an http.RoundTripper that marks the connection as broken when a request fails. It is needed
// because reflectors retry some errors without calling their error handler.
type failureDetector struct {
	next http.RoundTripper
	conn *connection
}

func (d failureDetector) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := d.next.RoundTrip(req)

	// A rejected streaming list is not a failure, because the reflector then falls back to a plain list.
	query := req.URL.Query()
	isPlainWatch := query.Has("watch") && !query.Has("sendInitialEvents")

	switch {
	case err != nil:
		d.conn.broken.Store(&err)
	case isPlainWatch && res.StatusCode >= http.StatusBadRequest:
		d.conn.broken.Store(new(fmt.Errorf("watch %s: %s", req.URL.Path, res.Status)))
	}

	return res, err
}
