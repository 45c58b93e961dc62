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
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/utils/clock"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status"
)

// Mode is where statuses are written.
type Mode string

const (
	// ModeMap writes them to status.nodes of each NodeConfig.
	ModeMap Mode = "map"
	// ModeNode writes them to status.configs of the Node's NodeState.
	ModeNode Mode = "node"
)

// tooLargeRetryInterval is the time until the next attempt for a status that was too large.
const tooLargeRetryInterval = 10 * time.Minute

// flushInterval is how often Flush looks at what is still to be sent.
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
	// Event emits an Event about a NodeConfig. Wrote is called for every write.
	Event   func(name string, uid types.UID, kind, reason, message string)
	OnWrite func(kubeclient.Outcome)
}

// A Store sends results of runs to the API server. It sends the latest status of
// each NodeConfig and retries until the server has it. Statuses that are still waiting
// when the program ends are lost; the next agent runs the NodeConfigs and reports
// again.
//
// Its methods are safe for concurrent use. Only Run and Flush block.
type Store struct {
	o       Options
	backoff wait.Backoff // back-off
	woken   chan struct{}
	now     func() time.Time

	mu      sync.Mutex
	epoch   <-chan struct{} // closed when the server has returned to an earlier state
	updates map[string]*update
	state   state // in the node form
	err     error // why nothing can be sent; nil if nothing is waiting
}

// A update is the latest status of one NodeConfig.
type update struct {
	uid     types.UID // of the NodeConfig that ran
	status  v1alpha1.NodeStatus
	sent    bool         // the server has accepted it
	version string       // in the map form, the NodeConfig's resourceVersion with it
	err     error        // why the server refused this status alone; errNoRoom: it is withheld
	due     time.Time    // the earliest is sent first
	backoff wait.Backoff // back-off of this status alone
}

// NewStore returns a Reporter that uses the connection of c. Call Run to send
// statuses.
func NewStore(o Options) *Store {
	if o.OnWrite == nil {
		o.OnWrite = func(kubeclient.Outcome) {}
	}
	if o.OnWrite == nil {
		o.OnWrite = func(kubeclient.Outcome) {}
	}
	return &Store{
		o: o, backoff: kubeclient.Backoff(), woken: make(chan struct{}, 1), now: clock.RealClock{}.Now, epoch: o.Client.Epoch(), updates: map[string]*update{},
	}
}

// Save queues a status if it needs to be written. A node that a NodeConfig has never
// selected reports nothing, so that a large cluster does not fill its status.
func (r *Store) Save(_ context.Context, name string, uid types.UID, s v1alpha1.NodeStatus) {
	stored, ok := r.Current(name)
	if ok && status.NeedsUpdate(stored, s) || !ok && s.Reason != v1alpha1.ReasonNotSelected {
		r.Enqueue(name, uid, s)
	}
}

// Prune triggers the removal of entries whose NodeConfig is absent from the Cache.
func (r *Store) Prune([]string) { r.wake() }

// Enqueue queues the status of a NodeConfig and replaces one that is still waiting. uid
// is that of the NodeConfig that ran: a recreated one does not get this status.
func (r *Store) Enqueue(name string, uid types.UID, s v1alpha1.NodeStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := &update{uid: uid, status: s, due: r.now(), backoff: r.backoff}
	if before := r.updates[name]; before != nil && before.uid == uid {
		next.err = before.err // it was logged already
	}
	r.updates[name] = next
	r.wake()
}

// wake makes Run check what to write, after a NodeConfig was deleted.
func (r *Store) wake() {
	select {
	case r.woken <- struct{}{}:
	default: // it will check already
	}
}

// Current returns the status that the server has or will have, as far as known: the
// waiting one, else the last sent one until the watch shows it, else the one from the
// watch. ok is false if there is none.
func (r *Store) Current(name string) (s v1alpha1.NodeStatus, ok bool) {
	k, known := r.o.Cache.Metadata(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkEpoch()
	own := r.updates[name]
	if own != nil && own.uid != k.UID {
		own = nil
	}
	switch {
	case !known:
		return s, false
	case own != nil && (!own.sent || kubeclient.Newer(own.version, k.ResourceVersion)):
		return own.status, true
	case r.o.Mode == ModeNode && !r.staleOwner():
		s, ok = r.state.configs()[name]
		return s, ok
	case r.o.Mode == ModeMap && k.Status != nil:
		return *k.Status, true
	}
	return s, false
}

// checkEpoch drops the record of sent statuses if the server has returned to an earlier
// state.
func (r *Store) checkEpoch() {
	select {
	case <-r.epoch:
		r.epoch = r.o.Client.Epoch()
		r.invalidate()
		r.state.synced = false
	default:
	}
}

// Err returns why statuses cannot be sent at the moment, if one is waiting. A refusal
// of a single status is only logged.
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

// Run sends queued statuses until ctx ends, one request at a time. Call it once.
func (r *Store) Run(ctx context.Context) {
	step := r.sendEntry
	if r.o.Mode == ModeNode {
		step = r.sendState
		r.o.Client.StartWatch(ctx, kubeclient.Watch{
			Group: v1alpha1.GroupVersion, Resource: "nodestates", Name: r.o.Node, Example: &v1alpha1.NodeState{},
			Store: &kubeclient.ObjectStore[v1alpha1.NodeState]{OnChange: r.onNodeState},
		})
	}
	r.run(ctx, step)
}

// run takes one step after another, and waits for rest or a wake-up when there is
// nothing to do. An error of a step is one that all requests would get.
func (r *Store) run(ctx context.Context, step func(context.Context) (rest time.Duration, err error)) {
	for backoff := r.backoff; ctx.Err() == nil; {
		rest, err := step(ctx)
		r.recordResult(rest, err)
		switch {
		case err != nil:
			r.o.Client.WaitRetry(ctx, err, &backoff)
			continue
		case rest > 0:
			timer := time.NewTimer(rest)
			select {
			case <-ctx.Done():
			case <-r.woken:
			case <-timer.C:
			}
			timer.Stop()
		}
		backoff = r.backoff
	}
}

// recordResult records the result of a step and logs it if it differs from the last one. If
// nothing is waiting it drops the last error: no write would follow that could clear it.
func (r *Store) recordResult(rest time.Duration, err error) {
	r.mu.Lock()
	before := r.err
	r.err = err
	r.mu.Unlock()
	switch {
	case err != nil && kubeclient.ErrorClass(err) != kubeclient.ErrorClass(before):
		r.o.Log.Error("statuses cannot be sent", "err", err)
	case err == nil && before != nil && rest == 0:
		r.o.Log.Info("statuses are sent again")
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
	if r.o.Mode == ModeMap {
		why = "with the results of all nodes the NodeConfig is too large for the API server; run the agents with --status=node"
		r.o.Event(name, s.uid, "Warning", "StatusTooLarge", "the result of node "+r.o.Node+" is withheld: "+why)
	}
	s.err = fmt.Errorf("%w: %s", errTooLarge, why)
	r.o.OnWrite(kubeclient.Withheld)
	r.o.Log.Error("status is withheld", "target", name, "err", s.err)
}

// Flush waits until everything queued is sent. Run must be running. If ctx ends first,
// or the rest is withheld, the error names what was not sent, and why.
func (r *Store) Flush(ctx context.Context) error {
	for ; ; kubeclient.Sleep(ctx, flushInterval) {
		if final, err := r.unsent(); final || ctx.Err() != nil {
			return err
		}
	}
}

// unsent returns an error that names what was not sent, or nil. It is final if all of
// that is withheld.
func (r *Store) unsent() (final bool, err error) {
	const limit = 5
	r.mu.Lock()
	defer r.mu.Unlock()
	var names []string
	why, final := r.err, true
	for _, name := range slices.Sorted(maps.Keys(r.updates)) {
		if s := r.updates[name]; !s.sent {
			names = append(names, name)
			why, final = cmp.Or(why, s.err), final && s.withheld() && r.now().Before(s.due)
		}
	}
	switch {
	case len(names) == 0:
		return true, nil
	case len(names) > limit:
		names = append(names[:limit], fmt.Sprintf("%d more", len(names)-limit))
	}
	return final, fmt.Errorf("status not sent of %s: %w", strings.Join(names, ", "), cmp.Or(why, r.o.Cache.Err(), errors.New("there was no time")))
}
