package controller

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// The times of client-go's leader election. A leader stops at least leaseTime-renewTime
// before another candidate may begin.
const (
	leaseTime   = 15 * time.Second
	renewTime   = 10 * time.Second // a leader that could not renew for so long stops
	retryTime   = 2 * time.Second
	requestTime = 4 * time.Second // of one request: a second one fits into renewTime
)

// errNotLeading is the error of a write by a candidate that does not lead, or not any more.
var errNotLeading = errors.New("this instance does not lead any more")

// An election makes one of several candidates the leader, by a Lease. It follows the
// algorithm of client-go's leader election, whose package links all typed clients.
//
// No candidate compares its clock with another's: whoever sees a Lease unchanged for its
// whole duration may take it.
type election struct {
	leases   leases
	identity string // unique for each process
	now      func() time.Time
	log      *slog.Logger
	waits    func() // called before each try to become the leader

	seen  coordinationv1.LeaseSpec // what the Lease last said
	since time.Time                // when that was first seen

	mu      sync.Mutex
	renewed time.Time // when the last successful renewal was sent; zero: does not lead
}

// leases stores one Lease.
type leases interface {
	// read returns nil if there is none.
	read(ctx context.Context) (*coordinationv1.Lease, error)
	// write creates a Lease without a resourceVersion, and replaces one that has not
	// changed since.
	write(ctx context.Context, l *coordinationv1.Lease) (*coordinationv1.Lease, error)
}

// run calls lead whenever this candidate becomes the leader, until ctx ends. The context
// of lead ends when it must stop. After lead has returned, another candidate may take over
// at once, and this one competes again.
func (e *election) run(ctx context.Context, lead func(context.Context)) {
	for ctx.Err() == nil {
		e.waits()
		l, err := e.acquire(ctx)
		if err != nil || l == nil {
			kubeclient.Sleep(ctx, retryTime)
			continue
		}
		e.log.Info("leading", "identity", e.identity)
		leading, stop := context.WithCancel(ctx)
		var running sync.WaitGroup
		running.Go(func() {
			defer stop()
			lead(leading)
		})
		l = e.hold(leading, l)
		stop()
		running.Wait()
		e.log.Info("not leading any more", "identity", e.identity)
		e.release(ctx, l)
		kubeclient.Sleep(ctx, retryTime) // lead may have failed at once
	}
}

// acquire takes the Lease if it is free. It returns nil if another candidate has it. The
// store reports errors.
func (e *election) acquire(ctx context.Context) (*coordinationv1.Lease, error) {
	asking, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	l, err := e.leases.read(asking)
	if err != nil {
		return nil, err
	}
	if l == nil {
		l = new(coordinationv1.Lease)
	}
	if e.taken(l.Spec) {
		return nil, nil
	}
	now := metav1.NewMicroTime(e.now())
	changes := int32(0)
	if l.Spec.LeaseTransitions != nil {
		changes = *l.Spec.LeaseTransitions + 1
	}
	l.Spec.HolderIdentity, l.Spec.AcquireTime, l.Spec.LeaseTransitions = &e.identity, &now, &changes
	return e.renew(ctx, l)
}

// taken reports whether another candidate may still lead.
func (e *election) taken(now coordinationv1.LeaseSpec) bool {
	if h := now.HolderIdentity; h == nil || *h == "" || *h == e.identity { // its own, if an answer was lost
		return false
	}
	if !same(now, e.seen) {
		e.seen, e.since = now, e.now()
	}
	lasts := leaseTime
	if s := now.LeaseDurationSeconds; s != nil {
		lasts = time.Duration(*s) * time.Second
	}
	return e.now().Sub(e.since) < lasts
}

// same reports whether nobody has renewed a Lease.
func same(a, b coordinationv1.LeaseSpec) bool {
	return b.HolderIdentity != nil && *a.HolderIdentity == *b.HolderIdentity && a.RenewTime.Equal(b.RenewTime)
}

// renew writes the Lease with the current time.
func (e *election) renew(ctx context.Context, l *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	sent := e.now()
	asking, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	l = l.DeepCopy()
	lasts, now := int32(leaseTime/time.Second), metav1.NewMicroTime(sent)
	l.Spec.LeaseDurationSeconds, l.Spec.RenewTime = &lasts, &now
	l, err := e.leases.write(asking, l)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.renewed = sent
	return l, nil
}

// hold renews the Lease until ctx ends, another candidate has it, or it could not be
// renewed in time. It returns the last known Lease.
func (e *election) hold(ctx context.Context, l *coordinationv1.Lease) *coordinationv1.Lease {
	for {
		kubeclient.Sleep(ctx, min(retryTime, e.left()))
		if ctx.Err() != nil || e.left() <= 0 {
			return l
		}
		renewing, cancel := context.WithTimeout(ctx, e.left())
		next, err := e.renew(renewing, l)
		cancel()
		if err == nil {
			l = next
			continue
		}
		// An answer may be lost: the stored Lease says who leads.
		asking, cancel := context.WithTimeout(ctx, min(requestTime, e.left()))
		there, unread := e.leases.read(asking)
		cancel()
		switch {
		case unread != nil:
			e.log.Warn("the Lease cannot be renewed", "err", err, "left", e.left().Round(time.Second))
		case there == nil || there.Spec.HolderIdentity == nil || *there.Spec.HolderIdentity != e.identity:
			e.log.Warn("the Lease was taken away")
			return l
		default:
			l = there
		}
	}
}

// left returns how long this candidate may still act without another renewal. A process
// that was paused notices by the wall clock what the monotonic one may have missed.
func (e *election) left() time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.renewed.IsZero() {
		return 0
	}
	now := e.now()
	return renewTime - max(now.Sub(e.renewed), now.Round(0).Sub(e.renewed.Round(0)))
}

// guard returns a context for one write, which ends before another candidate may begin.
func (e *election) guard(ctx context.Context) (context.Context, context.CancelFunc, error) {
	left := e.left()
	if left <= 0 {
		return nil, nil, errNotLeading
	}
	ctx, cancel := context.WithTimeout(ctx, left)
	return ctx, cancel, nil
}

// release lets another candidate begin at once, if this one still has the Lease.
func (e *election) release(ctx context.Context, l *coordinationv1.Lease) {
	writing, cancel, err := e.guard(context.WithoutCancel(ctx))
	e.mu.Lock()
	e.renewed = time.Time{}
	e.mu.Unlock()
	if err != nil {
		return
	}
	defer cancel()
	l = l.DeepCopy()
	l.Spec.HolderIdentity = new(string)
	if _, err := e.leases.write(writing, l); err != nil {
		e.log.Debug("the Lease was not released: it expires", "err", err)
	}
}

// apiLeases stores a Lease on the API server.
type apiLeases struct {
	client          *kubeclient.Client
	namespace, name string
}

func (s apiLeases) read(ctx context.Context) (*coordinationv1.Lease, error) {
	l, err := s.send(ctx, s.group().Get().Name(s.name), "get")
	if kubeclient.IsObjectNotFound(err) {
		s.client.RecordResult(s.String(), nil)
		return nil, nil
	}
	return l, err
}

func (s apiLeases) write(ctx context.Context, l *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	l.TypeMeta = metav1.TypeMeta{APIVersion: coordinationv1.SchemeGroupVersion.String(), Kind: "Lease"}
	l.Name, l.Namespace = s.name, s.namespace
	body, err := json.Marshal(l)
	if err != nil {
		return nil, err
	}
	request, verb := s.group().Put().Name(s.name), "update"
	if l.ResourceVersion == "" {
		request, verb = s.group().Post(), "create"
	}
	return s.send(ctx, request.SetHeader("Content-Type", "application/json").Body(body), verb)
}

func (s apiLeases) group() rest.Interface { return s.client.Group(coordinationv1.SchemeGroupVersion) }

func (s apiLeases) String() string { return "leases " + s.namespace + "/" + s.name }

func (s apiLeases) send(ctx context.Context, request *rest.Request, verb string) (*coordinationv1.Lease, error) {
	body, err := s.client.Do(ctx, request.Namespace(s.namespace).Resource("leases"), verb, "leases", s.namespace+"/"+s.name)
	l := new(coordinationv1.Lease)
	if err == nil {
		err = json.Unmarshal(body, l)
	}
	if !kubeclient.IsObjectNotFound(err) && !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) {
		s.client.RecordResult(s.String(), err)
	}
	return l, err
}
