package kubeclient

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	k8swait "k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/tools/record/util"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/core/wait"
)

const (
	// maxQueue limits the number of queued Events.
	maxQueue = 256
	// correlatorSize is the number of recent Events kept for deduplication.
	correlatorSize = 512
	// maxForbidden limits the attempts after a 403. A starting server denies everything
	// until its RBAC cache has synced.
	maxForbidden = 4
	// flushInterval is how often Flush checks the queue.
	flushInterval = 20 * time.Millisecond
)

// EventRecorder sends Kubernetes Events. client-go's correlator deduplicates and rate-limits them.
//
// An Event is dropped if the queue is full, the server rejects it, or the process exits first.
//
// EventRecorder replaces client-go's broadcaster, which has two problems: it cannot be flushed before an agent with
// --once exits, and it drops Events after two minutes of an outage.
type EventRecorder struct {
	client  *Client
	source  corev1.EventSource
	onWrite func(Outcome) // called for every write
	backoff k8swait.Backoff
	queue   chan *corev1.Event

	mu     sync.Mutex
	queued int   // not sent yet
	err    error // from the last request
}

// NewEventRecorder returns a recorder that calls onWrite for every write. Call Run to
// start it.
func NewEventRecorder(c *Client, source corev1.EventSource, onWrite func(Outcome)) *EventRecorder {
	return &EventRecorder{
		client:  c,
		source:  source,
		onWrite: onWrite,
		backoff: Backoff(),
		queue:   make(chan *corev1.Event, maxQueue),
	}
}

// Event queues an Event for an object. It never blocks.
func (e *EventRecorder) Event(about corev1.ObjectReference, kind, reason, message string) {
	now := metav1.Now()
	event := &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{
			Name:      util.GenerateEventName(about.Name, now.UnixNano()),
			Namespace: cmp.Or(about.Namespace, metav1.NamespaceDefault), // required for cluster-scoped objects
		},
		InvolvedObject:      about,
		Reason:              reason,
		Message:             message,
		Source:              e.source,
		FirstTimestamp:      now,
		LastTimestamp:       now,
		Count:               1,
		Type:                kind,
		ReportingController: e.source.Component,
		ReportingInstance:   e.source.Host,
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	select {
	case e.queue <- event:
		e.queued++
	default:
		e.onWrite(Withheld)
	}
}

// Run sends Events until ctx is cancelled. Call it once.
func (e *EventRecorder) Run(ctx context.Context) {
	correlator := record.NewEventCorrelatorWithOptions(record.CorrelatorOptions{LRUCacheSize: correlatorSize})
	for {
		select {
		case <-ctx.Done():
			return
		case event := <-e.queue:
			correlated, err := correlator.EventCorrelate(event)
			if err == nil && !correlated.Skip {
				e.send(ctx, correlated)
			} else {
				e.onWrite(Withheld)
			}

			e.mu.Lock()
			e.queued--
			e.mu.Unlock()
		}
	}
}

// Flush waits until Run has sent all queued Events or ctx is cancelled.
func (e *EventRecorder) Flush(ctx context.Context) error {
	for {
		e.mu.Lock()
		left := e.queued
		err := e.err
		e.mu.Unlock()

		if left == 0 {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%d Events not sent: %w", left, cmp.Or(err, ctx.Err()))
		}

		_ = wait.Sleep(ctx, flushInterval) // the next iteration checks ctx, and counts the unsent Events
	}
}

// send writes an Event, retrying transient errors.
func (e *EventRecorder) send(ctx context.Context, event *record.EventCorrelateResult) {
	backoff := e.backoff
	for tries := 1; ; tries++ {
		err := e.write(ctx, event)

		if ctx.Err() != nil {
			return
		}

		e.recordResult(err)

		stillForbidden := apierrors.IsForbidden(err) && tries == maxForbidden
		if err == nil || !IsSystemic(err) || stillForbidden {
			return
		}

		e.client.WaitRetry(ctx, err, &backoff)
	}
}

// recordResult logs when sending starts to fail and when it recovers.
func (e *EventRecorder) recordResult(err error) {
	e.mu.Lock()
	before := e.err
	e.err = err
	e.mu.Unlock()

	switch {
	case err != nil && before == nil:
		e.client.log.Error("failed to send Events; some may be dropped", "err", err)
	case err == nil && before != nil:
		e.client.log.Info("Event delivery recovered")
	}
}

// write creates an Event, or increments the count of an existing one.
func (e *EventRecorder) write(ctx context.Context, c *record.EventCorrelateResult) error {
	if c.Event.Count > 1 {
		err := e.client.Patch(ctx, c.Event.DeepCopy(), client.RawPatch(types.StrategicMergePatchType, c.Patch))
		e.onWrite(OutcomeOf(err))

		if !IsObjectNotFound(err) { // Events expire after an hour
			return err
		}
	}

	err := e.client.Create(ctx, c.Event.DeepCopy())
	e.onWrite(OutcomeOf(err))
	return err
}
