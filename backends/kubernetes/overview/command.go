// Package overview implements keel ui for Kubernetes.
package overview

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/ui"
)

const requestTimeout = 10 * time.Second

type settings struct {
	kubeclient.Flags
	ui.Options
}

// Command returns keel ui.
func Command() plugin.Command {
	return ui.Command(func() any { return &settings{} }, serve)
}

// serve shows the cluster until ctx is done.
func serve(ctx context.Context, env plugin.Env, flags any) error {
	s := flags.(*settings)

	config, err := s.Config()
	if err != nil {
		return &report.ExitError{
			Code: report.ExitUnreadable,
			Err:  fmt.Errorf("%w; for jails, use --backend jail", err),
		}
	}

	klog.SetLogger(logr.Discard()) // the page shows the errors
	log.SetLogger(logr.Discard())

	var conn *connection
	defer func() { conn.close() }()

	readTables := func(ctx context.Context) (_ []ui.Table, err error) {
		// After an outage, informers back off for up to a minute and serve outdated
		// objects without an error. A new cache is current once it has synced.
		if conn == nil || conn.broken.Load() != nil {
			conn.close()

			conn, err = connect(ctx, config)
			if err != nil {
				return nil, kubeclient.ExitError(err)
			}
		}

		tables, err := conn.read(ctx, env.Now())
		return tables, kubeclient.ExitError(err)
	}

	return ui.Serve(ctx, env, s.Options, serverName(config.Host), readTables)
}

// serverName removes any credentials from a server's URL.
func serverName(server string) string { return server[strings.LastIndex(server, "@")+1:] }

// connection watches a cluster until its first error.
type connection struct {
	live  client.Reader
	cache cache.Cache
	// seesPods is false if the user may not watch Pods. The page works without them.
	seesPods bool
	stop     context.CancelFunc
	broken   atomic.Pointer[error]
}

func connect(ctx context.Context, config *rest.Config) (_ *connection, err error) {
	c := new(connection)
	options := controller.CacheOptions()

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

	// An informer would retry forever if a CRD or a permission is missing.
	lists := []client.ObjectList{
		&corev1.NodeList{},
		&v1alpha1.NodeConfigList{},
		&v1alpha1.NodeStateList{},
	}
	for _, list := range lists {
		if err := live.List(ctx, list, client.Limit(1)); err != nil {
			return nil, err
		}
	}

	c.seesPods, err = mayWatchPods(ctx, live)
	if err != nil {
		return nil, err
	}

	c.broken.Store(nil) // a forbidden watch of the Pods is not a failure

	if c.seesPods {
		options.ByObject = map[client.Object]cache.ByObject{&corev1.Pod{}: agentPods()}
	}

	c.live = live
	options.Mapper = live.RESTMapper()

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

func (c *connection) close() {
	if c != nil {
		c.stop()
	}
}

func (c *connection) read(ctx context.Context, now time.Time) ([]ui.Table, error) {
	var policy v1alpha1.RolloutPolicy // not cached, so that every read tests the connection
	err := c.live.Get(ctx, client.ObjectKey{Name: v1alpha1.RolloutPolicyName}, &policy)
	if client.IgnoreNotFound(err) != nil {
		return nil, err
	}

	var nodes corev1.NodeList
	if err := c.cache.List(ctx, &nodes, client.UnsafeDisableDeepCopy); err != nil {
		return nil, err
	}

	var agents agents
	if c.seesPods {
		var pods corev1.PodList
		if err := c.cache.List(ctx, &pods, client.UnsafeDisableDeepCopy); err != nil {
			return nil, err
		}

		agents = newAgents(pods.Items)
	}

	configs, err := controller.Survey(ctx, c.cache, &policy, now)

	if broken := c.broken.Load(); broken != nil {
		return nil, *broken
	}

	return tables(configs, nodes.Items, agents, &policy), err
}

// failureDetector sees the errors that reflectors retry without calling their error handler.
type failureDetector struct {
	next http.RoundTripper
	conn *connection
}

func (d failureDetector) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := d.next.RoundTrip(req)

	// If a server rejects a streaming list, the reflector falls back to a plain one.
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
