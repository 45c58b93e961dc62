package kubeclient

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/record/util"
	"k8s.io/client-go/util/flowcontrol"
)

const (
	// maxQueue limits the number of queued Events.
	maxQueue = 256
	// correlatorSize is the number of recent Events kept for deduplication.
	correlatorSize = 512
	// An object may have burst Events of a type at once, and then perSecond.
	burst     = 25
	perSecond = 1. / 300
	// maxForbidden limits the attempts after a 403. A starting server denies everything
	// until its RBAC cache has synced.
	maxForbidden = 4
	// flushInterval is how often Flush checks the queue.
	flushInterval = 20 * time.Millisecond
)

// EventRecorder sends Kubernetes Events. client-go's correlator deduplicates and
// rate-limits them.
//
// An Event is dropped if the queue is full, the server rejects it, or the process exits
// first.
//
// It replaces client-go's broadcaster, which cannot be flushed before --once exits and
// drops Events after two minutes of an outage.
type EventRecorder struct {
	client  *Client
	source  corev1.EventSource
	onWrite func(Outcome) // called for every write
	backoff wait.Backoff
	queue   chan *corev1.Event

	mu     sync.Mutex
	queued int   // not sent yet
	err    error // from the last request
}

// NewEventRecorder returns a recorder that calls onWrite for every write. Call Run to
// start it.
func NewEventRecorder(c *Client, source corev1.EventSource, wrote func(Outcome)) *EventRecorder {
	return &EventRecorder{client: c, source: source, onWrite: wrote, backoff: Backoff(), queue: make(chan *corev1.Event, maxQueue)}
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
	h := history{events: map[string]*corev1.Event{}, limits: map[string]flowcontrol.PassiveRateLimiter{}}
	for {
		select {
		case <-ctx.Done():
			return
		case event := <-e.queue:
			if h.admits(event) {
				e.send(ctx, event)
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
	for ; ; Sleep(ctx, flushInterval) {
		e.mu.Lock()
		left, err := e.queued, e.err
		e.mu.Unlock()
		switch {
		case left == 0:
			return nil
		case ctx.Err() != nil && err == nil:
			err = ctx.Err()
			fallthrough
		case ctx.Err() != nil:
			return fmt.Errorf("%d Events not sent: %w", left, err)
		}
	}
}

// send writes an Event, retrying transient errors.
func (e *EventRecorder) send(ctx context.Context, event *corev1.Event) {
	backoff := e.backoff
	for tries := 1; ; tries++ {
		err := e.write(ctx, event)
		if ctx.Err() != nil {
			return
		}
		e.recordResult(err)
		if err == nil || !IsSystemic(err) || apierrors.IsForbidden(err) && tries == maxForbidden {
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
		e.client.log.Error("Events cannot be sent, some may be lost", "err", err)
	case err == nil && before != nil:
		e.client.log.Info("Events are sent again")
	}
}

// write creates an Event, or updates the existing one.
func (e *EventRecorder) write(ctx context.Context, event *corev1.Event) error {
	core := e.client.Group(corev1.SchemeGroupVersion)
	do := func(request *rest.Request, verb string, content any) error {
		body, err := json.Marshal(content)
		if err != nil {
			return err
		}
		_, err = e.client.Do(ctx, request.Namespace(event.Namespace).Resource("events").Body(body), verb, "events", "in namespace "+event.Namespace)
		e.onWrite(OutcomeOf(err))
		return err
	}
	if event.Count > 1 {
		err := do(core.Patch(types.MergePatchType).Name(event.Name), "patch", map[string]any{"count": event.Count, "lastTimestamp": event.LastTimestamp})
		if err == nil || !IsObjectNotFound(err) { // the server deletes Events after an hour
			return err
		}
	}
	return do(core.Post().SetHeader("Content-Type", "application/json"), "create", event)
}

// A history remembers Events, to count repetitions and to limit their number.
type history struct {
	events map[string]*corev1.Event
	limits map[string]flowcontrol.PassiveRateLimiter
}

// admits reports whether an Event may be sent. It makes a repetition the same Event with
// a higher count.
func (h history) admits(event *corev1.Event) bool {
	if len(h.events) >= correlatorSize {
		clear(h.events)
		clear(h.limits)
	}
	about := event.InvolvedObject
	key := strings.Join([]string{about.Kind, about.Namespace, about.Name, string(about.UID), event.Type}, " ")
	if h.limits[key] == nil {
		h.limits[key] = flowcontrol.NewTokenBucketPassiveRateLimiter(perSecond, burst)
	}
	if !h.limits[key].TryAccept() {
		return false
	}
	key += " " + event.Reason + " " + event.Message
	if last := h.events[key]; last != nil {
		event.Name, event.FirstTimestamp, event.Count = last.Name, last.FirstTimestamp, last.Count+1
	}
	h.events[key] = event
	return true
}
