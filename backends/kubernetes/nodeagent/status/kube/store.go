// Package kube writes the results of an agent to the Kubernetes API server. Store writes statuses and rollout reports,
// and exchanges requests with the controller through the node's NodeState. Events records Kubernetes Events. The node
// agent uses both, and the kata agent uses the Store for its rollouts.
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
	// ModeMap writes the results to status.nodes of each NodeConfig.
	ModeMap Mode = "map"
	// ModeNode writes the results to status.configs of the node's NodeState.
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
// Its methods are safe for concurrent use. Only Run, Flush, Accept and the requests to the controller (Observe,
// RunCheckPod and RemoveCheckPod) wait for the API server.
type Store struct {
	opts    Options
	backoff k8swait.Backoff
	wakeups wait.Signal
	now     func() time.Time

	sending sync.Mutex // held during a write to the NodeState; taken before mu

	mu       sync.Mutex
	epoch    <-chan struct{} // see kubeclient.Client.Epoch
	updates  map[string]*update
	rollouts map[string]*v1alpha1.NodeRollout // the reports to publish; a nil value removes the report
	state    state
	err      error // the error that blocks all queued writes

	// Both maps list the objects on this node that are no longer declared, by NodeConfig: the first for existing
	// NodeConfigs, the second for deleted ones.
	orphaned           map[string]v1alpha1.ObjectList
	orphanedByDeletion map[string]v1alpha1.ObjectList // nil until SetOrphanedByDeletion is called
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

// Save queues a status unless it is equivalent to the current status. If the NodeConfig has never selected this node,
// Save writes nothing, so that the unselected nodes of a large cluster do not fill the NodeConfig's status.
func (st *Store) Save(_ context.Context, name string, uid types.UID, s v1alpha1.NodeStatus) {
	stored, ok := st.Current(name)
	outdated := ok && status.NeedsUpdate(stored, s)
	missing := !ok && s.Reason != v1alpha1.ReasonNotSelected

	if outdated || missing {
		st.Enqueue(name, uid, s)
	}
}

// Prune triggers the removal of entries whose NodeConfig is absent from the Cache.
func (st *Store) Prune([]string) { st.wakeups.Notify() }

// Enqueue queues a status, and replaces any status that is queued for the same NodeConfig. The status is dropped if the
// NodeConfig no longer has this UID when the status is due.
func (st *Store) Enqueue(name string, uid types.UID, s v1alpha1.NodeStatus) {
	st.mu.Lock()
	defer st.mu.Unlock()

	next := &update{uid: uid, status: s, due: st.now(), backoff: st.backoff}
	if before := st.updates[name]; before != nil && before.uid == uid {
		next.err = before.err // it was logged already
	}

	st.updates[name] = next
	st.wakeups.Notify()
}

// Current returns the latest status of a NodeConfig, including a write that the watch has
// not delivered yet.
func (st *Store) Current(name string) (s v1alpha1.NodeStatus, ok bool) {
	cached, known := st.opts.Cache.Metadata(name)

	st.mu.Lock()
	defer st.mu.Unlock()

	st.checkEpoch()

	own := st.updates[name]
	if own != nil && own.uid != cached.UID {
		own = nil
	}

	switch {
	case !known:
		return s, false
	case own != nil && (!own.sent || kubeclient.Newer(own.version, cached.ResourceVersion)):
		return own.status, true
	case st.opts.Mode == ModeNode && !st.staleOwner():
		s, ok = st.state.configs()[name]
		return s, ok
	case st.opts.Mode == ModeMap && cached.Status != nil:
		return *cached.Status, true
	}

	return s, false
}

// Stored reports whether the API server has accepted the latest status of a NodeConfig.
func (st *Store) Stored(name string) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.updates[name] == nil || st.updates[name].sent
}

// checkEpoch forgets what is known about the server if the client has restarted its watches, for example after etcd was
// restored from a backup. The caller holds st.mu.
func (st *Store) checkEpoch() {
	select {
	case <-st.epoch:
		st.epoch = st.opts.Client.Epoch()
		st.invalidate()
		st.state.synced = false
	default:
	}
}

// Err returns the error that blocks all queued writes. Errors of individual statuses are
// only logged.
func (st *Store) Err() error {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.err
}

// Withheld returns the number of statuses that are not written because the object would become too large.
func (st *Store) Withheld() (n int) {
	st.mu.Lock()
	defer st.mu.Unlock()

	for _, s := range st.updates {
		if s.withheld() {
			n++
		}
	}

	return n
}

// Run sends queued statuses, one request at a time, until ctx is cancelled. Call it once.
func (st *Store) Run(ctx context.Context) {
	if st.opts.Mode == ModeNode || st.opts.OnSlot != nil {
		st.watchNodeState(ctx)
	}

	st.run(ctx, st.send)
}

// watchNodeState starts the watch on this node's NodeState.
func (st *Store) watchNodeState(ctx context.Context) {
	testConnections := st.connectionTester(ctx)
	onChange := func(s *v1alpha1.NodeState, synced bool) {
		testConnections(s)
		st.onNodeState(s, synced)
	}

	watch := kubeclient.Watch{
		Group:    v1alpha1.GroupVersion,
		Resource: "nodestates",
		Name:     st.opts.Node,
		Example:  &v1alpha1.NodeState{},
		Store:    &kubeclient.ObjectStore[v1alpha1.NodeState]{OnChange: onChange},
	}

	if st.opts.Mode == ModeMap { // only rollouts need the watch, so it must not block other NodeConfigs
		var last error
		watch.OnResult = func(err error) {
			st.mu.Lock()
			defer st.mu.Unlock()

			kubeclient.LogChange(st.opts.Log, "nodestates "+st.opts.Node, last, err)
			last = err
		}
	}

	st.opts.Client.StartWatch(ctx, watch)
}

// send makes at most one write to the NodeState and, in ModeMap, one status update of a NodeConfig. It returns how long
// the caller may sleep before the next call.
func (st *Store) send(ctx context.Context) (rest time.Duration, err error) {
	rest, err = st.sendState(ctx)
	if st.opts.Mode == ModeNode {
		return rest, err
	}

	entryRest, entryErr := st.sendEntry(ctx)
	return min(rest, entryRest), cmp.Or(err, entryErr)
}

// run calls the step function repeatedly until ctx is cancelled. That function returns how long to sleep before the
// next call. If it returns an error that affects all writes, the next call is delayed by a backoff.
func (st *Store) run(ctx context.Context, step func(context.Context) (rest time.Duration, err error)) {
	backoff := st.backoff
	for ctx.Err() == nil {
		rest, err := step(ctx)
		if ctx.Err() != nil {
			return // Flush reports what is unsent
		}

		st.recordResult(rest, err)

		switch {
		case err != nil:
			st.opts.Client.WaitRetry(ctx, err, &backoff)
			continue
		case rest > 0:
			_ = st.wakeups.Wait(ctx, rest) // the loop checks ctx
		}

		backoff = st.backoff
	}
}

// recordResult stores the error of the latest attempt to send statuses, for Store.Err to return. It
// logs when writes start to fail and when they recover.
func (st *Store) recordResult(rest time.Duration, err error) {
	// An attempt that found the queue empty also clears the error, because there may be no later
	// write to clear it.
	st.mu.Lock()
	before := st.err
	st.err = err
	st.mu.Unlock()

	switch {
	case err != nil && kubeclient.ErrorClass(err) != kubeclient.ErrorClass(before):
		st.opts.Log.Error("failed to send statuses", "err", err)
	case err == nil && before != nil && rest == 0:
		st.opts.Log.Info("status updates recovered")
	}
}

func (u *update) withheld() bool { return errors.Is(u.err, errTooLarge) }

// withhold postpones a status that is too large to write, until tooLargeRetryInterval has passed. It reports the
// problem only the first time.
func (st *Store) withhold(name string, u *update) {
	u.due = st.now().Add(tooLargeRetryInterval)
	if u.withheld() {
		return
	}

	why := "the NodeState is full"
	if st.opts.Mode == ModeMap {
		why = "the NodeConfig would exceed the API server's size limit; run the agents with --status=node"
		st.opts.Event(name, u.uid, "Warning", "StatusTooLarge", "the result of node "+st.opts.Node+" is withheld: "+why)
	}

	u.err = fmt.Errorf("%w: %s", errTooLarge, why)
	st.opts.OnWrite(kubeclient.Withheld)
	st.opts.Log.Error("status is withheld", "target", name, "err", u.err)
}

// Flush waits until Run has sent all queued statuses. It fails if ctx is cancelled first, or if all remaining statuses
// are too large to write.
func (st *Store) Flush(ctx context.Context) error {
	for {
		if final, err := st.unsent(); final || ctx.Err() != nil {
			return err
		}

		_ = wait.Sleep(ctx, flushInterval) // if ctx is done, the next iteration returns the error
	}
}

// unsent returns an error that lists the unsent statuses. The first result is true if waiting will not help.
func (st *Store) unsent() (final bool, err error) {
	const limit = 5

	st.mu.Lock()
	defer st.mu.Unlock()

	var names []string
	why := st.err
	final = true

	for _, name := range slices.Sorted(maps.Keys(st.updates)) {
		if s := st.updates[name]; !s.sent {
			names = append(names, name)
			why = cmp.Or(why, s.err)
			final = final && s.withheld() && st.now().Before(s.due)
		}
	}

	for name := range st.rolloutChanges() {
		names = append(names, "the rollout of "+name)
		final = false
	}

	if st.state.synced && len(st.orphanedChanges()) > 0 {
		names = append(names, "the orphaned objects")
		final = false
	}

	switch {
	case len(names) == 0:
		return true, nil
	case len(names) > limit:
		names = append(names[:limit], fmt.Sprintf("%d more", len(names)-limit))
	}

	why = cmp.Or(why, st.opts.Cache.Err(), errors.New("timed out"))
	return final, fmt.Errorf("status not sent for %s: %w", strings.Join(names, ", "), why)
}
