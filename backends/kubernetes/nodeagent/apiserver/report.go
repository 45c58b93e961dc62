package apiserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/utils/clock"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// Form is where statuses are written.
type Form string

const (
	// FormMap writes them to status.nodes of each NodeConfig.
	FormMap Form = "map"
	// FormNode writes them to status.configs of the Node's NodeState.
	FormNode Form = "node"
)

// retryTime is the time until the next attempt for a status that was too large.
const retryTime = 10 * time.Minute

// flushTime is how often Flush looks at what is still to be sent.
const flushTime = 20 * time.Millisecond

// ReporterOptions configure a Reporter. The functions must not call the Reporter.
type ReporterOptions struct {
	Form    Form
	Known   func(name string) (Known, bool) // what the watch showed last
	NodeUID func() types.UID                // of the Node; empty if unknown or deleted
	// Event emits an Event about a NodeConfig. Wrote is called for every write.
	Event func(name string, uid types.UID, kind, reason, message string)
	Wrote func(kubeclient.Outcome)
}

// A Reporter sends results of runs to the API server. It sends the latest status of
// each NodeConfig and retries until the server has it. Statuses that are still waiting
// when the program ends are lost; the next agent runs the NodeConfigs and reports
// again.
//
// Its methods are safe for concurrent use. Only Run and Flush block.
type Reporter struct {
	o       ReporterOptions
	cluster *Cluster
	pause   wait.Backoff // back-off
	woken   chan struct{}
	now     func() time.Time

	mu      sync.Mutex
	epoch   <-chan struct{} // closed when the server has returned to an earlier state
	reports map[string]*report
	state   state // in the node form
	err     error // why nothing can be sent; nil if nothing is waiting
}

// A report is the latest status of one NodeConfig.
type report struct {
	uid     types.UID // of the NodeConfig that ran
	status  v1alpha1.NodeStatus
	sent    bool         // the server has accepted it
	version string       // in the map form, the NodeConfig's resourceVersion with it
	err     error        // why the server refused this status alone; errNoRoom: it is withheld
	due     time.Time    // the earliest is sent first
	pause   wait.Backoff // back-off of this status alone
}

// NewReporter returns a Reporter that uses the connection of c. Call Run to send
// statuses.
func NewReporter(c *Cluster, o ReporterOptions) *Reporter {
	if o.Wrote == nil {
		o.Wrote = func(kubeclient.Outcome) {}
	}
	return &Reporter{
		o: o, cluster: c, pause: kubeclient.Backoff(), woken: make(chan struct{}, 1), now: clock.RealClock{}.Now, epoch: c.client.Epoch(), reports: map[string]*report{},
	}
}

// Report queues the status of a NodeConfig and replaces one that is still waiting. uid
// is that of the NodeConfig that ran: a recreated one does not get this status.
func (r *Reporter) Report(name string, uid types.UID, s v1alpha1.NodeStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := &report{uid: uid, status: s, due: r.now(), pause: r.pause}
	if before := r.reports[name]; before != nil && before.uid == uid {
		next.err = before.err // it was logged already
	}
	r.reports[name] = next
	r.Wake()
}

// Wake makes Run check what to write, after a NodeConfig was deleted.
func (r *Reporter) Wake() {
	select {
	case r.woken <- struct{}{}:
	default: // it will check already
	}
}

// Before returns the status that the server has or will have, as far as known: the
// waiting one, else the last sent one until the watch shows it, else the one from the
// watch. ok is false if there is none.
func (r *Reporter) Before(name string) (s v1alpha1.NodeStatus, ok bool) {
	k, known := r.o.Known(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.restore()
	own := r.reports[name]
	if own != nil && own.uid != k.UID {
		own = nil
	}
	switch {
	case !known:
		return s, false
	case own != nil && (!own.sent || kubeclient.Newer(own.version, k.ResourceVersion)):
		return own.status, true
	case r.o.Form == FormNode && !r.foreign():
		s, ok = r.state.configs()[name]
		return s, ok
	case r.o.Form == FormMap && k.Own != nil:
		return *k.Own, true
	}
	return s, false
}

// restore drops the record of sent statuses if the server has returned to an earlier
// state.
func (r *Reporter) restore() {
	select {
	case <-r.epoch:
		r.epoch = r.cluster.client.Epoch()
		r.lose()
		r.state.synced = false
	default:
	}
}

// Err returns why statuses cannot be sent at the moment, if one is waiting. A refusal
// of a single status is only logged.
func (r *Reporter) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Held returns the number of withheld statuses.
func (r *Reporter) Held() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.reports {
		if s.withheld() {
			n++
		}
	}
	return n
}

// Run sends queued statuses until ctx ends, one request at a time. Call it once.
func (r *Reporter) Run(ctx context.Context) {
	step := r.sendEntry
	if r.o.Form == FormNode {
		step = r.sendState
		r.cluster.client.StartWatch(ctx, kubeclient.Watch{
			Group: v1alpha1.GroupVersion, Resource: "nodestates", Name: r.cluster.node, Example: &v1alpha1.NodeState{},
			Store: &kubeclient.ObjectStore[v1alpha1.NodeState]{OnChange: r.watched},
		})
	}
	r.run(ctx, step)
}

// run takes one step after another, and waits for rest or a wake-up when there is
// nothing to do. An error of a step is one that all requests would get.
func (r *Reporter) run(ctx context.Context, step func(context.Context) (rest time.Duration, err error)) {
	for pause := r.pause; ctx.Err() == nil; {
		rest, err := step(ctx)
		r.heard(rest, err)
		switch {
		case err != nil:
			r.cluster.client.WaitRetry(ctx, err, &pause)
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
		pause = r.pause
	}
}

// heard records the result of a step and logs it if it differs from the last one. If
// nothing is waiting it drops the last error: no write would follow that could clear it.
func (r *Reporter) heard(rest time.Duration, err error) {
	r.mu.Lock()
	before := r.err
	r.err = err
	r.mu.Unlock()
	switch {
	case err != nil && kubeclient.ErrorClass(err) != kubeclient.ErrorClass(before):
		r.cluster.log.Error("statuses cannot be sent", "err", err)
	case err == nil && before != nil && rest == 0:
		r.cluster.log.Info("statuses are sent again")
	}
}

// write sends a write and counts it, see kubeclient.Client.Do.
func (r *Reporter) write(ctx context.Context, request *rest.Request, verb, resource, which string) ([]byte, error) {
	answer, err := r.cluster.client.Do(ctx, request, verb, resource, which)
	r.o.Wrote(kubeclient.OutcomeOf(err))
	return answer, err
}

func (s *report) withheld() bool { return errors.Is(s.err, errNoRoom) }

// withhold delays a status that is too large, and reports that once.
func (r *Reporter) withhold(name string, s *report) {
	s.due = r.now().Add(retryTime)
	if s.withheld() {
		return
	}
	why := "the NodeState is full"
	if r.o.Form == FormMap {
		why = "with the results of all nodes the NodeConfig is too large for the API server; run the agents with --status=node"
		r.o.Event(name, s.uid, "Warning", "StatusTooLarge", "the result of node "+r.cluster.node+" is withheld: "+why)
	}
	s.err = fmt.Errorf("%w: %s", errNoRoom, why)
	r.o.Wrote(kubeclient.Withheld)
	r.cluster.log.Error("status is withheld", "target", name, "err", s.err)
}

// Flush waits until everything queued is sent. Run must be running. If ctx ends first,
// or the rest is withheld, the error names what was not sent, and why.
func (r *Reporter) Flush(ctx context.Context) error {
	for ; ; kubeclient.Sleep(ctx, flushTime) {
		if final, err := r.unsent(); final || ctx.Err() != nil {
			return err
		}
	}
}

// unsent returns an error that names what was not sent, or nil. It is final if all of
// that is withheld.
func (r *Reporter) unsent() (final bool, err error) {
	const most = 5
	r.mu.Lock()
	defer r.mu.Unlock()
	var names []string
	why, final := r.err, true
	for _, name := range slices.Sorted(maps.Keys(r.reports)) {
		if s := r.reports[name]; !s.sent {
			names = append(names, name)
			why, final = cmp.Or(why, s.err), final && s.withheld() && r.now().Before(s.due)
		}
	}
	switch {
	case len(names) == 0:
		return true, nil
	case len(names) > most:
		names = append(names[:most], fmt.Sprintf("%d more", len(names)-most))
	}
	return final, fmt.Errorf("status not sent of %s: %w", strings.Join(names, ", "), cmp.Or(why, r.cluster.Err(), errors.New("there was no time")))
}
