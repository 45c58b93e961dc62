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
)

// slack is how much earlier than requested a server may end a watch.
const slack = 5 * time.Second

var errNoAnswer = silent{errors.New("the API server did not answer, or closed the connection")}

// A Feed says what to follow: one resource of the API server, or one object of it.
type Feed struct {
	Group     schema.GroupVersion
	Resource  string // "nodeconfigs"
	Namespace string // empty: all namespaces, or cluster-scoped
	Name      string // of a single object; empty: all
	Example   runtime.Object
	// Store receives the objects, from one goroutine: first a whole list by Replace, then
	// changes. Single is the store for a single object. If it is a
	// cache.TransformingStore, its Transformer sees each object as soon as it is decoded.
	Store cache.ReflectorStore
	// Heard receives the result of every request: nil, or an error that says what to do.
	// Not set: Client.Heard gets it, with the Feed's String.
	Heard func(error)
	// Leading is set for the Feed that matters most, at most one of a Client: until it has
	// its new list, another Relist has no effect.
	Leading bool
	// Newest makes the first list have the newest state, for those who act on what is not in
	// it. The cache of one of several servers may be older.
	Newest bool
}

// A feed is a Feed that is followed.
type feed struct {
	Feed
	client *Client
	ends   time.Time // expected end of the last watch
	cut    bool      // a request had no answer since the last compare
}

// Follow keeps a Feed's store up to date until ctx ends or stop is called. After a
// request without an answer it continues as soon as the server is ready. After a refusal
// it backs off, at most for a minute. If the server has returned to an earlier state, it
// lists everything again.
func (c *Client) Follow(ctx context.Context, of Feed) (stop func()) {
	what, forget := of.String(), of.Heard == nil
	if of.Heard == nil {
		of.Heard = func(err error) { c.Heard(what, err) }
	}
	if of.Leading {
		c.mu.Lock()
		c.leading = true
		c.mu.Unlock()
	}
	following, stop := context.WithCancel(ctx)
	c.running.Go(func() {
		feed{Feed: of, client: c}.run(following)
		if forget && ctx.Err() == nil { // stopped: nobody needs it any more
			c.mu.Lock()
			delete(c.troubles, what)
			c.mu.Unlock()
		}
	})
	return stop
}

// Wait waits until nothing is followed any more. End the contexts of Follow first.
func (c *Client) Wait() { c.running.Wait() }

func (f feed) run(ctx context.Context) {
	quiet := klog.New(logr.Discard().GetSink()) // Heard reports errors
	for ctx.Err() == nil {
		round, end := context.WithCancel(klog.NewContext(ctx, quiet))
		epoch := f.client.Epoch()
		go func() {
			select {
			case <-epoch:
				end()
			case <-round.Done():
			}
		}()
		r := cache.NewReflectorWithOptions(f.listWatch(round), f.Example, &guard{ReflectorStore: f.Store, feed: f}, cache.ReflectorOptions{Name: f.String(), Logger: &quiet})
		r.RunWithContext(round)
		end()
	}
}

// String names the resource for messages.
func (f Feed) String() string {
	s := f.Resource
	switch {
	case f.Namespace != "" && f.Name != "":
		s += " " + f.Namespace + "/" + f.Name
	case f.Namespace != "" || f.Name != "":
		s += " " + f.Namespace + f.Name
	}
	return s
}

// listWatch returns the requests for a reflector. They also end with round, because a
// reflector lists with a context that never ends.
func (f feed) listWatch(round context.Context) *cache.ListWatch {
	request := func(options *metav1.ListOptions) *rest.Request {
		if f.Name != "" {
			options.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, f.Name).String()
		}
		r := f.client.Group(f.Group).Get().Resource(f.Resource).SpecificallyVersionedParams(options, metav1.ParameterCodec, metav1.SchemeGroupVersion)
		if f.Namespace != "" {
			r.Namespace(f.Namespace)
		}
		return r.MaxRetries(0) // the reflector retries; otherwise minutes would pass before anybody sees the error
	}
	return &cache.ListWatch{
		ListWithContextFunc: func(_ context.Context, options metav1.ListOptions) (list runtime.Object, err error) {
			if f.Newest && options.ResourceVersion == "0" {
				options.ResourceVersion = ""
			}
			err = f.ask(round, func() error {
				list, err = request(&options).Do(round).Get()
				return err
			})
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (w watch.Interface, err error) {
			options.Watch = true
			f.cut = f.cut || f.client.now().Before(f.ends)
			err = f.ask(ctx, func() error {
				if err := f.compare(ctx, options.ResourceVersion, request); err != nil {
					return err
				}
				w, err = request(&options).Watch(ctx)
				if err == nil && reflect.TypeOf(w) == reflect.TypeOf(watch.NewEmptyWatch()) {
					w, err = nil, errNoAnswer // client-go treats it as a watch that has ended
				}
				return err
			})
			f.ends = f.client.now().Add(time.Duration(ptr.Deref(options.TimeoutSeconds, 0))*time.Second - slack)
			return w, err
		},
	}
}

// ask sends a request. If there is no answer, it repeats it as soon as the server is
// ready; the reflector would list everything again, after a back-off that has grown
// with the outage. It respects Retry-After of a busy server.
func (f *feed) ask(ctx context.Context, request func() error) error {
	for {
		err := request()
		f.notify(ctx, err)
		if ctx.Err() != nil || !noAnswer(err) && !serverError(err) {
			return err
		}
		f.cut = f.cut || noAnswer(err)
		Sleep(ctx, RetryAfter(err))
		if down := f.client.Await(ctx); ctx.Err() != nil || !down && !noAnswer(err) {
			return err
		}
	}
}

// compare checks after an outage whether the server has returned to a state before the
// known version, as after a restore of etcd. Such a server would accept a watch from
// the known version, but not send older changes.
func (f *feed) compare(ctx context.Context, known string, request func(*metav1.ListOptions) *rest.Request) error {
	if !f.cut || known == "" || known == "0" {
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
	f.cut = false
	if Newer(known, list.ResourceVersion) {
		f.client.Relist()
	}
	return nil
}

// notify passes on the result of a request, except for requests that the agent cancelled
// and for "too old" answers, which say nothing about the connection.
func (f feed) notify(ctx context.Context, err error) {
	if ctx.Err() != nil || apierrors.IsResourceExpired(err) || apierrors.IsGone(err) {
		return
	}
	f.Heard(f.explain(err))
}

// A guard sits between a reflector and a feed's store. An answer older than a previous
// one shows that the server has returned to an earlier state; then everything is listed
// again.
type guard struct {
	cache.ReflectorStore
	feed  feed
	known string // of the latest answer
}

// Replace stores a list with its version.
func (g *guard) Replace(list []any, version string) error {
	g.UpdateResourceVersion(version)
	err := g.ReflectorStore.Replace(list, version)
	if g.feed.Leading {
		g.feed.client.listed()
	}
	return err
}

// UpdateResourceVersion records the version of an event.
func (g *guard) UpdateResourceVersion(version string) {
	older := Newer(g.known, version)
	g.known = version
	if older {
		g.feed.client.Relist()
	}
}

// Transformer returns that of the store, or nil.
func (g *guard) Transformer() cache.TransformFunc {
	if s, ok := g.ReflectorStore.(cache.TransformingStore); ok {
		return s.Transformer()
	}
	return nil
}

// Single is the store of a Feed for one object. It passes each new state to Taken: the
// object, or nil if there is none. synced says that the server has answered whether it
// exists.
type Single[T any] struct {
	Taken func(object *T, synced bool)
}

// Add stores the object.
func (s *Single[T]) Add(object any) error {
	t, ok := object.(*T)
	if !ok {
		return fmt.Errorf("a %T came for a %T", object, t)
	}
	s.Taken(t, false)
	return nil
}

// Update is Add.
func (s *Single[T]) Update(object any) error { return s.Add(object) }

// Delete records that the object does not exist.
func (s *Single[T]) Delete(any) error {
	s.Taken(nil, true)
	return nil
}

// Replace stores a list with one object or none.
func (s *Single[T]) Replace(list []any, _ string) error {
	var t *T
	if len(list) > 0 {
		t, _ = list[0].(*T)
	}
	s.Taken(t, true)
	return nil
}

// Resync does nothing.
func (s *Single[T]) Resync() error { return nil }
