package kubeclient

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/go-logr/logr"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
)

// Backoff returns the backoff for WaitRetry.
func Backoff() wait.Backoff {
	return wait.Backoff{
		Duration: time.Second,
		Factor:   2,
		Jitter:   0.5,
		Steps:    10,
		Cap:      time.Minute,
	}
}

// staticMapper maps the kinds that agents use, so that the client needs no discovery.
func staticMapper() meta.RESTMapper {
	m := meta.NewDefaultRESTMapper(nil)
	for _, kind := range []string{"ConfigMap", "Event", "Secret"} {
		m.Add(corev1.SchemeGroupVersion.WithKind(kind), meta.RESTScopeNamespace)
	}

	for _, kind := range []string{"Namespace", "Node"} {
		m.Add(corev1.SchemeGroupVersion.WithKind(kind), meta.RESTScopeRoot)
	}

	for _, kind := range []string{v1alpha1.Kind, v1alpha1.KataConfigKind, "NodeState"} {
		m.Add(v1alpha1.GroupVersion.WithKind(kind), meta.RESTScopeRoot)
	}

	m.Add(coordinationv1.SchemeGroupVersion.WithKind("Lease"), meta.RESTScopeNamespace)
	return m
}

// Get reads an object from the API server.
func (c *Client) Get(ctx context.Context, key client.ObjectKey, obj client.Object, opts ...client.GetOption) error {
	return c.call(ctx, "get", "", key, obj, func(ctx context.Context) error {
		return c.api.Get(ctx, key, obj, opts...)
	})
}

// Create creates obj and updates it from the response.
func (c *Client) Create(ctx context.Context, obj client.Object) error {
	return c.call(ctx, "create", "", client.ObjectKeyFromObject(obj), obj, func(ctx context.Context) error {
		return c.api.Create(ctx, obj)
	})
}

// Patch patches obj and updates it from the response.
func (c *Client) Patch(ctx context.Context, obj client.Object, patch client.Patch) error {
	return c.call(ctx, "patch", "", client.ObjectKeyFromObject(obj), obj, func(ctx context.Context) error {
		return c.api.Patch(ctx, obj, patch)
	})
}

// PatchStatus is Patch for the status subresource.
func (c *Client) PatchStatus(ctx context.Context, obj client.Object, patch client.Patch) error {
	return c.call(ctx, "patch", "status", client.ObjectKeyFromObject(obj), obj, func(ctx context.Context) error {
		return c.api.Status().Patch(ctx, obj, patch)
	})
}

// call runs a request with a timeout. It adds the verb and the object to an error, and names the missing permission if
// RBAC denied the request.
func (c *Client) call(
	ctx context.Context,
	verb, subresource string,
	key client.ObjectKey,
	obj client.Object,
	request func(context.Context) error,
) error {
	gvk, err := c.api.GroupVersionKindFor(obj)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(klog.NewContext(ctx, logr.Discard()), requestTimeout)
	defer cancel()

	err = request(ctx)
	if err == nil {
		return nil
	}

	plural, _ := meta.UnsafeGuessKindToResource(gvk)
	resource := path.Join(plural.Resource, subresource)

	err = fmt.Errorf("%s %s %s: %w", verb, resource, path.Join(key.Namespace, key.Name), StripURL(err))
	if apierrors.IsForbidden(err) && strings.Contains(err.Error(), "cannot "+verb+" resource") { // RBAC, not admission
		return fmt.Errorf("%w: give the agent's ServiceAccount %s on %s, as deploy/kubernetes does",
			err, verb, resource)
	}

	return err
}

// ServerVersion returns the version of the API server.
func (c *Client) ServerVersion(ctx context.Context) (*version.Info, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	info, err := discovery.NewDiscoveryClient(c.groups[corev1.SchemeGroupVersion]).ServerVersionWithContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("get server version: %w", StripURL(err))
	}

	return info, nil
}

// Dial returns nil if the API server responds on a new connection. A request over an established connection would prove
// less, because that connection keeps working when DNS is broken or a firewall blocks only new connections.
func (c *Client) Dial(ctx context.Context) error {
	tlsConfig, err := rest.TLSConfigFor(c.config)
	if err != nil {
		return err
	}

	server, _, err := rest.DefaultServerUrlFor(c.config)
	if err != nil {
		return err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, server.JoinPath("livez/ping").String(), nil)
	if err != nil {
		return err
	}

	transport := utilnet.SetOldTransportDefaults(&http.Transport{
		TLSClientConfig:   tlsConfig,
		Proxy:             c.config.Proxy,
		DisableKeepAlives: true,
	})

	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}

	return response.Body.Close()
}

// noRetry turns a response with Retry-After into an error. client-go would repeat the
// request ten times without backoff or jitter, which a fleet of agents must not do to an
// overloaded server.
type noRetry struct{ http.RoundTripper }

func (r noRetry) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.RoundTripper.RoundTrip(req)
	if err != nil {
		return nil, err
	}

	seconds, err := strconv.Atoi(resp.Header.Get("Retry-After"))
	if err != nil || resp.StatusCode < http.StatusTooManyRequests {
		return resp, nil
	}

	_ = resp.Body.Close()

	return nil, apierrors.NewGenericServerResponse(
		resp.StatusCode,
		req.Method,
		schema.GroupResource{},
		"",
		"",
		seconds,
		false,
	)
}

// Outcome classifies the result of a write to the API server, as a label for metrics.
type Outcome string

// The outcomes of a write. Withheld means that the write was not attempted.
const (
	Written  Outcome = "done"
	Failed   Outcome = "failed"
	Withheld Outcome = "withheld"
)

// OutcomeOf returns the Outcome of a write that returned err.
func OutcomeOf(err error) Outcome {
	if err != nil {
		return Failed
	}
	return Written
}
