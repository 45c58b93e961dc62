// Package kube writes the results of a node agent to the API server, as statuses and Events.
package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	k8swait "k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/utils/clock"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status"
	"github.com/tlspu/keel/core/wait"
)

// Mode selects whether a node's results are written to the status of each NodeConfig or to the node's NodeState.
type Mode string

const (
	// ModeMap writes them to status.nodes of each NodeConfig.
	ModeMap Mode = "map"
	// ModeNode writes them to status.configs of the Node's NodeState.
	ModeNode Mode = "node"
)

// tooLargeRetryInterval is the time until the next attempt for a status that was too large.
const tooLargeRetryInterval = 10 * time.Minute

// flushInterval is how often Flush checks the queue.
const flushInterval = 20 * time.Millisecond

// Cache is the watched cluster state that a Store needs; see kubesource.Cache.
type Cache interface {
	Metadata(name string) (kubesource.Metadata, bool)
	Absent(name string) bool
	NodeUID() types.UID
	Err() error
}

// Options configures a Store. The callbacks must not call the Store.
type Options struct {
	Client *kubeclient.Client
	Node   string
	Log    *slog.Logger
	Mode   Mode
	Cache  Cache
	// Event records an Event for a NodeConfig. OnWrite, if set, is called for every write.
	Event   func(name string, uid types.UID, kind, reason, message string)
	OnWrite func(kubeclient.Outcome)
	// OnSlot, if set, enables rollouts. It is called when the node may have a new slot.
	OnSlot func()
}

// Store writes the latest status of each NodeConfig in the background and retries until
// the API server accepts it.
//
// Its methods are safe for concurrent use. Only Run, Flush and Accept block.
type Store struct {
	opts    Options
	backoff k8swait.Backoff
	wakeups wait.Signal
	now     func() time.Time

	sending sync.Mutex // held during a write to the NodeState; taken before mu

	mu       sync.Mutex
	epoch    <-chan struct{} // see kubeclient.Client.Epoch
	updates  map[string]*update
	rollouts map[string]*v1alpha1.NodeRollout // the reports to publish; nil removes one
	state    state
	err      error // the error that blocks all queued writes

	// Both maps list the objects on this node that are no longer declared, by NodeConfig: the first for existing
	// NodeConfigs, the second for deleted ones.
	orphaned           map[string]v1alpha1.ObjectList
	orphanedByDeletion map[string]v1alpha1.ObjectList // nil until it is known
}

// update is the latest status of one NodeConfig.
type update struct {
	uid     types.UID // of the NodeConfig that ran
	status  v1alpha1.NodeStatus
	sent    bool      // the server has accepted it
	version string    // resourceVersion after the write, in ModeMap
	err     error     // specific to this update; errTooLarge if it is withheld
	due     time.Time // the earliest is sent first
	backoff k8swait.Backoff
}

// NewStore returns a Store. Call Run to start it.
func NewStore(o Options) *Store {
	if o.OnWrite == nil {
		o.OnWrite = func(kubeclient.Outcome) {}
	}

	return &Store{
		opts:     o,
		backoff:  kubeclient.Backoff(),
		wakeups:  wait.NewSignal(),
		now:      clock.RealClock{}.Now,
		epoch:    o.Client.Epoch(),
		updates:  map[string]*update{},
		rollouts: map[string]*v1alpha1.NodeRollout{},

		orphaned: map[string]v1alpha1.ObjectList{},
	}
}

// Save queues a status if it needs to be written. A node that a NodeConfig has never
// selected reports nothing, so that a large cluster does not fill its status.
func (r *Store) Save(_ context.Context, name string, uid types.UID, s v1alpha1.NodeStatus) {
	stored, ok := r.Current(name)
	outdated := ok && status.NeedsUpdate(stored, s)
	missing := !ok && s.Reason != v1alpha1.ReasonNotSelected

	if outdated || missing {
		r.Enqueue(name, uid, s)
	}
}

// Prune triggers the removal of entries whose NodeConfig is absent from the Cache.
func (r *Store) Prune([]string) { r.wakeups.Notify() }

// Enqueue queues a status, replacing any queued one. It is dropped if the NodeConfig no
// longer has this UID.
func (r *Store) Enqueue(name string, uid types.UID, s v1alpha1.NodeStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()

	next := &update{uid: uid, status: s, due: r.now(), backoff: r.backoff}
	if before := r.updates[name]; before != nil && before.uid == uid {
		next.err = before.err // it was logged already
	}

	r.updates[name] = next
	r.wakeups.Notify()
}

// Current returns the latest status of a NodeConfig, including a write that the watch has
// not delivered yet.
func (r *Store) Current(name string) (s v1alpha1.NodeStatus, ok bool) {
	cached, known := r.opts.Cache.Metadata(name)

	r.mu.Lock()
	defer r.mu.Unlock()

	r.checkEpoch()

	own := r.updates[name]
	if own != nil && own.uid != cached.UID {
		own = nil
	}

	switch {
	case !known:
		return s, false
	case own != nil && (!own.sent || kubeclient.Newer(own.version, cached.ResourceVersion)):
		return own.status, true
	case r.opts.Mode == ModeNode && !r.staleOwner():
		s, ok = r.state.configs()[name]
		return s, ok
	case r.opts.Mode == ModeMap && cached.Status != nil:
		return *cached.Status, true
	}

	return s, false
}

// Stored reports whether the API server has accepted the latest status of a NodeConfig.
func (r *Store) Stored(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updates[name] == nil || r.updates[name].sent
}

// checkEpoch invalidates the sent statuses after a relist.
func (r *Store) checkEpoch() {
	select {
	case <-r.epoch:
		r.epoch = r.opts.Client.Epoch()
		r.invalidate()
		r.state.synced = false
	default:
	}
}

// Err returns the error that blocks all queued writes. Errors of individual statuses are
// only logged.
func (r *Store) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Withheld returns the number of withheld statuses.
func (r *Store) Withheld() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, s := range r.updates {
		if s.withheld() {
			n++
		}
	}

	return n
}

// Run sends queued statuses, one request at a time, until ctx is cancelled. Call it once.
func (r *Store) Run(ctx context.Context) {
	if r.opts.Mode == ModeNode || r.opts.OnSlot != nil {
		r.watchNodeState(ctx)
	}

	r.run(ctx, r.send)
}

// watchNodeState starts the watch on this node's NodeState.
func (r *Store) watchNodeState(ctx context.Context) {
	testConnections := r.connectionTester(ctx)
	onChange := func(s *v1alpha1.NodeState, synced bool) {
		testConnections(s)
		r.onNodeState(s, synced)
	}

	watch := kubeclient.Watch{
		Group:    v1alpha1.GroupVersion,
		Resource: "nodestates",
		Name:     r.opts.Node,
		Example:  &v1alpha1.NodeState{},
		Store:    &kubeclient.ObjectStore[v1alpha1.NodeState]{OnChange: onChange},
	}

	if r.opts.Mode == ModeMap { // only rollouts need the watch, so it must not block other NodeConfigs
		var last error
		watch.OnResult = func(err error) {
			r.mu.Lock()
			defer r.mu.Unlock()

			kubeclient.LogChange(r.opts.Log, "nodestates "+r.opts.Node, last, err)
			last = err
		}
	}

	r.opts.Client.StartWatch(ctx, watch)
}

// send makes at most one request for each kind of object.
func (r *Store) send(ctx context.Context) (rest time.Duration, err error) {
	rest, err = r.sendState(ctx)
	if r.opts.Mode == ModeNode {
		return rest, err
	}

	entryRest, entryErr := r.sendEntry(ctx)
	return min(rest, entryRest), cmp.Or(err, entryErr)
}

// run calls step repeatedly. step returns how long to idle, or an error that affects all
// writes.
func (r *Store) run(ctx context.Context, step func(context.Context) (rest time.Duration, err error)) {
	backoff := r.backoff
	for ctx.Err() == nil {
		rest, err := step(ctx)
		if ctx.Err() != nil {
			return // Flush reports what is unsent
		}

		r.recordResult(rest, err)

		switch {
		case err != nil:
			r.opts.Client.WaitRetry(ctx, err, &backoff)
			continue
		case rest > 0:
			_ = r.wakeups.Wait(ctx, rest) // the loop checks ctx
		}

		backoff = r.backoff
	}
}

// recordResult logs when writes start to fail and when they recover. An empty queue
// clears the error, because no later write would.
func (r *Store) recordResult(rest time.Duration, err error) {
	r.mu.Lock()
	before := r.err
	r.err = err
	r.mu.Unlock()

	switch {
	case err != nil && kubeclient.ErrorClass(err) != kubeclient.ErrorClass(before):
		r.opts.Log.Error("failed to send statuses", "err", err)
	case err == nil && before != nil && rest == 0:
		r.opts.Log.Info("status updates recovered")
	}
}

func (s *update) withheld() bool { return errors.Is(s.err, errTooLarge) }

// withhold delays a status that is too large, and reports that once.
func (r *Store) withhold(name string, s *update) {
	s.due = r.now().Add(tooLargeRetryInterval)
	if s.withheld() {
		return
	}

	why := "the NodeState is full"
	if r.opts.Mode == ModeMap {
		why = "the NodeConfig would exceed the API server's size limit; run the agents with --status=node"
		r.opts.Event(name, s.uid, "Warning", "StatusTooLarge", "the result of node "+r.opts.Node+" is withheld: "+why)
	}

	s.err = fmt.Errorf("%w: %s", errTooLarge, why)
	r.opts.OnWrite(kubeclient.Withheld)
	r.opts.Log.Error("status is withheld", "target", name, "err", s.err)
}

// Flush waits until Run has sent all queued statuses. It fails if ctx is cancelled or
// only withheld ones remain.
func (r *Store) Flush(ctx context.Context) error {
	for {
		if final, err := r.unsent(); final || ctx.Err() != nil {
			return err
		}

		_ = wait.Sleep(ctx, flushInterval) // the next round names what is unsent
	}
}

// unsent returns an error that lists the unsent statuses. final is true if waiting will
// not help.
func (r *Store) unsent() (final bool, err error) {
	const limit = 5

	r.mu.Lock()
	defer r.mu.Unlock()

	var names []string
	why := r.err
	final = true

	for _, name := range slices.Sorted(maps.Keys(r.updates)) {
		if s := r.updates[name]; !s.sent {
			names = append(names, name)
			why = cmp.Or(why, s.err)
			final = final && s.withheld() && r.now().Before(s.due)
		}
	}

	for name := range r.rolloutChanges() {
		names = append(names, "the rollout of "+name)
		final = false
	}

	if r.state.synced && len(r.orphanedChanges()) > 0 {
		names = append(names, "the orphaned objects")
		final = false
	}

	switch {
	case len(names) == 0:
		return true, nil
	case len(names) > limit:
		names = append(names[:limit], fmt.Sprintf("%d more", len(names)-limit))
	}

	why = cmp.Or(why, r.opts.Cache.Err(), errors.New("timed out"))
	return final, fmt.Errorf("status not sent for %s: %w", strings.Join(names, ", "), why)
}
