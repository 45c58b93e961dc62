package controller

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/drift"
)

const (
	// poll is the interval of refreshes without a change, for what depends on time.
	poll = 30 * time.Second
	// runTimeout is the time limit for one run of a target: a few requests.
	runTimeout = time.Minute
)

// A part looks after one kind of object. Its methods run on the goroutine of its site's
// loop, where each part may change the schedule.
type part interface {
	// refresh takes what its feeds have received and updates the schedule. changed are the
	// names of Nodes that are new, changed or gone since the last call.
	refresh(ctx context.Context, changed []string)
}

// A site is one cluster with its Nodes, and a loop for what the parts want there. Sites do
// not wait for each other. Its state belongs to the loop's goroutine.
type site struct {
	*controller
	client *kubeclient.Client
	log    *slog.Logger
	woken  chan struct{}
	loop   drift.Loop
	nodes  map[string]*node
	table  table[node]
	parts  []part
	turn   func() // called with each refresh, if set
	// running has what parts have started. It ends with the context of refresh.
	running sync.WaitGroup
}

func (c *controller) newSite(client *kubeclient.Client, log *slog.Logger) *site {
	s := &site{controller: c, client: client, log: log, woken: make(chan struct{}, 1), nodes: map[string]*node{}}
	s.loop = drift.Loop{
		Refresh: s.refresh, Poll: poll, Wakeups: s.woken, Deadline: runTimeout, Now: c.env.Now, Done: s.done,
		Schedule: drift.Schedule{Backoff: drift.Backoff{Min: time.Second, Max: time.Minute}},
	}
	return s
}

// run follows the Nodes and runs the loop until ctx ends.
func (s *site) run(ctx context.Context) {
	s.table.row = func(o metav1.Object) *node { return newNode(o, s.env.Now()) }
	s.table.same = sameNode
	follow(ctx, s, &s.table, nodesFeed())
	_ = s.loop.Run(ctx) // returns the error of ctx
	s.running.Wait()
	s.client.Wait()
}

func nodesFeed() kubeclient.Watch {
	return kubeclient.Watch{Group: corev1.SchemeGroupVersion, Resource: "nodes", Example: &nodeObject{}, Primary: true}
}

// follow fills a table until ctx ends, and wakes the loop after each change.
func follow[T any](ctx context.Context, s *site, t *table[T], f kubeclient.Watch) {
	t.wake, f.Store, f.Newest = s.wake, t, true
	s.client.StartWatch(ctx, f)
}

func (s *site) wake() {
	select {
	case s.woken <- struct{}{}:
	default: // there is an element already
	}
}

func (s *site) refresh(ctx context.Context) error {
	if s.turn != nil {
		s.turn()
	}
	changed, synced := s.table.take(s.nodes)
	if !synced {
		return errUnread
	}
	for _, p := range s.parts {
		p.refresh(ctx, changed)
	}
	return nil
}

// errUnread ends a refresh before the Nodes were read once.
var errUnread = errors.New("the Nodes were not read yet")

// done logs the result of a run.
func (s *site) done(r drift.Result) {
	wait := (*drift.Wait)(nil)
	switch {
	case r.Err == nil && r.Changed:
		s.log.Info("changed", "target", r.Target)
	case r.Err == nil, errors.Is(r.Err, errUnread), errors.Is(r.Err, errNotLeading), errors.Is(r.Err, context.Canceled), errors.As(r.Err, &wait):
	default:
		s.log.Error("run failed", "target", r.Target, "err", r.Err)
	}
}

// send sends a write, unless this instance does not lead any more. It ends before another
// instance may begin. An object that changed in the meantime is not an error: its target
// runs again soon.
func (s *site) send(ctx context.Context, request *rest.Request, verb, resource, which string) ([]byte, error) {
	ctx, cancel, err := s.election.guard(ctx)
	if err != nil {
		return nil, err
	}
	defer cancel()
	body, err := s.client.Do(ctx, request, verb, resource, which)
	if apierrors.IsConflict(err) || kubeclient.IsObjectNotFound(err) {
		return nil, &drift.Wait{Until: s.env.Now().Add(time.Second), Reason: err.Error()}
	}
	s.metrics.wrote(resource, kubeclient.OutcomeOf(err))
	return body, err
}
