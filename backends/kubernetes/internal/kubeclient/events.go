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
	// maxQueue is the maximum number of waiting Events.
	maxQueue = 256
	// maxRemembered is the number of Events that are remembered to count repetitions.
	maxRemembered = 512
	// An object may have burst Events of a type at once, and then perSecond.
	burst     = 25
	perSecond = 1. / 300
	// maxForbidden is the number of attempts for a forbidden Event: a starting server
	// knows no permissions at first.
	maxForbidden = 4
	// flushTime is how often Flush looks at what is still to be sent.
	flushTime = 20 * time.Millisecond
)

// Events emits Kubernetes Events. Repeated Events are counted in one object, and too many
// about an object are dropped, as for all Kubernetes components.
//
// An Event is also lost if more than 256 are waiting, if the server refuses it, or if
// the program ends first.
//
// client-go's broadcaster cannot report when everything was sent, and gives up after two
// minutes. Its correlator links a tenth of the binary.
type Events struct {
	client *Client
	source corev1.EventSource
	wrote  func(Outcome) // called for every write
	pause  wait.Backoff  // back-off
	queue  chan *corev1.Event

	mu   sync.Mutex
	left int   // not sent yet
	err  error // of the last request, if it failed
}

// NewEvents returns Events of a source: the name of the component, and of its node or
// pod. wrote is called for every write. Call Run to send them.
func NewEvents(c *Client, source corev1.EventSource, wrote func(Outcome)) *Events {
	return &Events{client: c, source: source, wrote: wrote, pause: Backoff(), queue: make(chan *corev1.Event, maxQueue)}
}

// Event emits an Event about an object, which needs all fields that identify it. kind is
// Normal or Warning, reason one word in CamelCase. It never blocks.
func (e *Events) Event(about corev1.ObjectReference, kind, reason, message string) {
	now := metav1.Now()
	event := &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{
			Name:      util.GenerateEventName(about.Name, now.UnixNano()),
			Namespace: cmp.Or(about.Namespace, metav1.NamespaceDefault), // the server wants that for cluster-scoped objects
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
		e.left++
	default:
		e.wrote(Withheld)
	}
}

// Run sends Events until ctx ends. Call it once.
func (e *Events) Run(ctx context.Context) {
	h := history{events: map[string]*corev1.Event{}, limits: map[string]flowcontrol.PassiveRateLimiter{}}
	for {
		select {
		case <-ctx.Done():
			return
		case event := <-e.queue:
			if h.admits(event) {
				e.send(ctx, event)
			} else {
				e.wrote(Withheld)
			}
			e.mu.Lock()
			e.left--
			e.mu.Unlock()
		}
	}
}

// Flush waits until all Events are sent. Run must be running. If ctx ends first, the
// error says why they were not sent.
func (e *Events) Flush(ctx context.Context) error {
	for ; ; Sleep(ctx, flushTime) {
		e.mu.Lock()
		left, err := e.left, e.err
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

// send sends an Event and retries while the server cannot accept it.
func (e *Events) send(ctx context.Context, event *corev1.Event) {
	pause := e.pause
	for tries := 1; ; tries++ {
		err := e.write(ctx, event)
		if ctx.Err() != nil {
			return
		}
		e.heard(err)
		if err == nil || !General(err) || apierrors.IsForbidden(err) && tries == maxForbidden {
			return // the server would refuse it again
		}
		e.client.Pause(ctx, err, &pause)
	}
}

// heard logs the result of a request if it differs from the last one.
func (e *Events) heard(err error) {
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
func (e *Events) write(ctx context.Context, event *corev1.Event) error {
	core := e.client.Group(corev1.SchemeGroupVersion)
	do := func(request *rest.Request, verb string, content any) error {
		body, err := json.Marshal(content)
		if err != nil {
			return err
		}
		_, err = e.client.Do(ctx, request.Namespace(event.Namespace).Resource("events").Body(body), verb, "events", "in namespace "+event.Namespace)
		e.wrote(OutcomeOf(err))
		return err
	}
	if event.Count > 1 {
		err := do(core.Patch(types.MergePatchType).Name(event.Name), "patch", map[string]any{"count": event.Count, "lastTimestamp": event.LastTimestamp})
		if err == nil || !Missing(err) { // the server deletes Events after an hour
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
	if len(h.events) >= maxRemembered {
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
