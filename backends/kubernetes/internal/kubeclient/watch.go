package kubeclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/tlspu/keel/core/wait"
)

// slack is how much earlier than its timeout a watch may end without being treated as a lost connection.
const slack = 5 * time.Second

var errNoResponse = unreachableError{errors.New("the API server timed out or closed the connection")}

// Watch describes a resource, or a single object, to watch.
type Watch struct {
	Group     schema.GroupVersion
	Resource  string // plural, such as "nodeconfigs"
	Namespace string // empty for all namespaces or a cluster-scoped resource
	Name      string // restricts the watch to one object
	Example   runtime.Object
	// Store receives the initial list and then the changes, from one goroutine. It may
	// implement cache.TransformingStore. Use ObjectStore for a single object.
	Store cache.ReflectorStore
	// OnResult receives the result of every request. It defaults to Client.RecordResult.
	OnResult func(error)
	// Primary marks the one Watch that completes a Relist: the Relist is over when this Watch has received its new
	// list.
	Primary bool
}

// watcher is a running Watch.
type watcher struct {
	Watch
	client       *Client
	expires      time.Time // expected end of the last watch
	disconnected bool      // the connection was lost since the last checkRollback
}

// StartWatch keeps spec.Store up to date in the background until ctx is cancelled or the returned function is called.
// The watch resumes as soon as an unreachable server is back, and backs off for up to a minute after an error response.
// It relists if the server's state was rolled back.
func (c *Client) StartWatch(ctx context.Context, spec Watch) (stop func()) {
	resource := spec.String()
	forget := spec.OnResult == nil

	if spec.OnResult == nil {
		spec.OnResult = func(err error) { c.RecordResult(resource, err) }
	}

	if spec.Primary {
		c.mu.Lock()
		c.hasPrimary = true
		c.mu.Unlock()
	}

	watchCtx, stop := context.WithCancel(ctx)
	c.running.Go(func() {
		watcher{Watch: spec, client: c}.run(watchCtx)
		if forget && ctx.Err() == nil { // a stopped watch no longer affects readiness
			c.mu.Lock()
			delete(c.errs, resource)
			c.mu.Unlock()
		}
	})

	return stop
}

// Wait blocks until all watches have exited. Cancel their contexts first.
func (c *Client) Wait() { c.running.Wait() }

func (w watcher) run(ctx context.Context) {
	quiet := klog.New(logr.Discard().GetSink()) // errors go to OnResult
	for ctx.Err() == nil {
		round, end := context.WithCancel(klog.NewContext(ctx, quiet))
		epoch := w.client.Epoch()

		go func() {
			select {
			case <-epoch:
				end()
			case <-round.Done():
			}
		}()

		store := &rollbackGuard{ReflectorStore: w.Store, watcher: w}
		options := cache.ReflectorOptions{Name: w.String(), Logger: &quiet}
		reflector := cache.NewReflectorWithOptions(w.listWatch(round), w.Example, store, options)

		reflector.RunWithContext(round)
		end()
	}
}

// String names the resource for messages.
func (w Watch) String() string {
	s := w.Resource
	switch {
	case w.Namespace != "" && w.Name != "":
		s += " " + w.Namespace + "/" + w.Name
	case w.Namespace != "" || w.Name != "":
		s += " " + w.Namespace + w.Name
	}

	return s
}

// listWatch returns the functions with which a client-go reflector lists and watches w's resource.
// Cancelling round aborts a list request; the context that the reflector itself passes for a list
// is never cancelled.
func (w watcher) listWatch(round context.Context) *cache.ListWatch {
	request := func(options *metav1.ListOptions) *rest.Request {
		if w.Name != "" {
			options.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, w.Name).String()
		}

		req := w.client.groups[w.Group].Get().
			Resource(w.Resource).
			SpecificallyVersionedParams(options, metav1.ParameterCodec, metav1.SchemeGroupVersion)
		if w.Namespace != "" {
			req.Namespace(w.Namespace)
		}

		return req.MaxRetries(0) // the reflector retries; built-in retries would hide the error for minutes
	}

	return &cache.ListWatch{
		ListWithContextFunc: func(_ context.Context, options metav1.ListOptions) (list runtime.Object, err error) {
			err = w.retry(round, func() error {
				list, err = request(&options).Do(round).Get()
				return err
			})

			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (stream watch.Interface, err error) {
			options.Watch = true
			w.disconnected = w.disconnected || w.client.now().Before(w.expires)

			err = w.retry(ctx, func() error {
				if err := w.checkRollback(ctx, options.ResourceVersion, request); err != nil {
					return err
				}

				stream, err = request(&options).Watch(ctx)
				if err == nil && reflect.TypeOf(stream) == reflect.TypeOf(watch.NewEmptyWatch()) {
					// client-go hides connection errors behind an empty watch
					stream = nil
					err = errNoResponse
				}

				return err
			})

			timeout := time.Duration(ptr.Deref(options.TimeoutSeconds, 0)) * time.Second
			w.expires = w.client.now().Add(timeout - slack)

			return stream, err
		},
	}
}

// retry calls request, and repeats it after an outage as soon as the API server is back. It honours
// Retry-After, and returns errors that no outage explains.
func (w *watcher) retry(ctx context.Context, request func() error) error {
	// Hide an outage from the reflector, which would relist after a backoff that grows with the
	// outage.
	for {
		err := request()
		w.notify(ctx, err)

		isOutage := isUnreachable(err) || serverError(err)
		if ctx.Err() != nil || !isOutage {
			return err
		}

		w.disconnected = w.disconnected || isUnreachable(err)
		_ = wait.Sleep(ctx, RetryAfter(err)) // the caller checks ctx

		down := w.client.WaitReady(ctx)
		if ctx.Err() != nil || (!down && !isUnreachable(err)) {
			return err
		}
	}
}

// checkRollback triggers a Relist if etcd was restored to an earlier version while the client was disconnected. A
// restored server accepts a watch from the last resourceVersion that the client saw, but sends no events until it has
// reached that version again.
func (w *watcher) checkRollback(ctx context.Context, known string, request func(*metav1.ListOptions) *rest.Request) error {
	if !w.disconnected || known == "" || known == "0" {
		return nil
	}

	body, err := request(&metav1.ListOptions{Limit: 1}).Do(ctx).Raw()
	if err != nil {
		return err
	}

	var list metav1.PartialObjectMetadataList
	if err := json.Unmarshal(body, &list); err != nil {
		return fmt.Errorf("read the version of the list: %w", err)
	}

	w.disconnected = false

	if Newer(known, list.ResourceVersion) {
		w.client.Relist()
	}

	return nil
}

// notify passes the result of a request to OnResult. It skips cancellations and expired resourceVersions, because they
// are not connection problems.
func (w watcher) notify(ctx context.Context, err error) {
	if ctx.Err() != nil || apierrors.IsResourceExpired(err) || apierrors.IsGone(err) {
		return
	}

	w.OnResult(w.explain(err))
}

// rollbackGuard wraps a store and triggers a Relist when a resourceVersion goes
// backwards.
type rollbackGuard struct {
	cache.ReflectorStore
	watcher watcher
	known   string // the latest resourceVersion
}

// Replace records the resourceVersion of a list, and passes the list to the wrapped store.
func (g *rollbackGuard) Replace(list []any, version string) error {
	g.UpdateResourceVersion(version)
	err := g.ReflectorStore.Replace(list, version)

	if g.watcher.Primary {
		g.watcher.client.listed()
	}

	return err
}

// UpdateResourceVersion records the latest resourceVersion, and triggers a Relist if it is older than the previous one.
func (g *rollbackGuard) UpdateResourceVersion(version string) {
	older := Newer(g.known, version)
	g.known = version

	if older {
		g.watcher.client.Relist()
	}
}

// Transformer returns the wrapped store's transformer, if any.
func (g *rollbackGuard) Transformer() cache.TransformFunc {
	if s, ok := g.ReflectorStore.(cache.TransformingStore); ok {
		return s.Transformer()
	}
	return nil
}

// ObjectStore is the store for a Watch of a single object. OnChange receives the object, or nil if the object does not
// exist. Its synced argument is true if the call results from a complete list or from a deletion.
type ObjectStore[T any] struct {
	OnChange func(object *T, synced bool)
}

// Add passes the object to OnChange.
func (s *ObjectStore[T]) Add(object any) error {
	t, ok := object.(*T)
	if !ok {
		return fmt.Errorf("got %T, expected %T", object, t)
	}

	s.OnChange(t, false)
	return nil
}

// Update does the same as Add.
func (s *ObjectStore[T]) Update(object any) error { return s.Add(object) }

// Delete calls OnChange with nil.
func (s *ObjectStore[T]) Delete(any) error {
	s.OnChange(nil, true)
	return nil
}

// Replace passes the only object of a list to OnChange, or nil if the list is empty.
func (s *ObjectStore[T]) Replace(list []any, _ string) error {
	var t *T
	if len(list) > 0 {
		t, _ = list[0].(*T)
	}

	s.OnChange(t, true)
	return nil
}

// Resync does nothing.
func (s *ObjectStore[T]) Resync() error { return nil }
