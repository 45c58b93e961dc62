package kubeclient

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/test/support/kubetest"
)

// fixture records the requests, logs and metrics of an EventRecorder.
type fixture struct {
	api    *kubetest.Fake
	log    kubetest.Log
	mu     sync.Mutex // guards writes
	writes map[Outcome]int
}

// after advances the clock and returns the requests in that time.
func (f *fixture) after(t time.Duration) []string {
	synctest.Wait()
	<-time.After(t)
	synctest.Wait()
	return f.api.Requests()
}

// newEvents starts a recorder for node n1 against a fake server.
func newEvents(t *testing.T, respond func(string) kubetest.Response) (*EventRecorder, *fixture) {
	f := &fixture{api: kubetest.NewFake(respond), writes: map[Outcome]int{}}
	f.api.Ready = true
	source := corev1.EventSource{Component: "keel-test", Host: "n1"}
	e := NewEventRecorder(clientOf(t, f.api, options("", &f.log)), source, func(o Outcome) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.writes[o]++
	})
	e.backoff.Jitter = 0
	kubetest.Run(t, e.Run)
	return e, f
}

// about returns a reference to a NodeConfig.
func about(name string, uid types.UID) corev1.ObjectReference {
	return corev1.ObjectReference{APIVersion: "keel.tlspu.io/v1alpha1", Kind: "NodeConfig", Name: name, UID: uid}
}

// flush flushes Events within a time.
func flush(t *testing.T, e *EventRecorder, within time.Duration) error {
	ctx, stop := context.WithTimeout(t.Context(), within)
	defer stop()
	return e.Flush(ctx)
}

// echo responds with the request body.
func echo(request string) kubetest.Response {
	_, body, _ := strings.Cut(request, "{")
	return kubetest.Response{Code: 201, Body: "{" + body}
}

func TestEvents_createAndCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		e, d := newEvents(t, echo)
		e.Event(about("motd", "uid-a"), corev1.EventTypeWarning, "Failed", "read /etc/motd: permission denied")
		got := d.after(time.Second)
		const path = "0s POST /api/v1/namespaces/default/events "
		var event corev1.Event
		if len(got) != 1 || !strings.HasPrefix(got[0], path) || json.Unmarshal([]byte(strings.TrimPrefix(got[0], path)), &event) != nil {
			t.Fatalf("requests:\n%s", strings.Join(got, "\n"))
		}
		when := metav1.Time{Time: began.Local()}
		want := corev1.Event{
			TypeMeta:       metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
			ObjectMeta:     metav1.ObjectMeta{Name: event.Name, Namespace: "default"},
			InvolvedObject: about("motd", "uid-a"),
			Reason:         "Failed", Message: "read /etc/motd: permission denied", Type: "Warning", Count: 1,
			Source:         corev1.EventSource{Component: "keel-test", Host: "n1"},
			FirstTimestamp: when, LastTimestamp: when,
			ReportingController: "keel-test", ReportingInstance: "n1",
		}
		if diff := cmp.Diff(want, event); diff != "" || !strings.HasPrefix(event.Name, "motd.") {
			t.Errorf("Event %s (-want +got):\n%s", event.Name, diff)
		}

		// A repetition is counted. After an hour the server has deleted the Event.
		e.Event(about("motd", "uid-a"), corev1.EventTypeWarning, "Failed", "read /etc/motd: permission denied")
		got = d.after(time.Second)
		if len(got) != 1 || !strings.HasPrefix(got[0], "1s PATCH /api/v1/namespaces/default/events/"+event.Name+" {") || !strings.Contains(got[0], `"count":2`) {
			t.Errorf("requests:\n%s", strings.Join(got, "\n"))
		}
		d.api.SetHandler(func(request string) kubetest.Response {
			if strings.HasPrefix(request, "PATCH") {
				return kubetest.ErrorResponse(404, metav1.StatusReasonNotFound, "not found", "")
			}
			return echo(request)
		})
		e.Event(about("motd", "uid-a"), corev1.EventTypeWarning, "Failed", "read /etc/motd: permission denied")
		got = d.after(time.Second)
		if len(got) != 2 || !strings.HasPrefix(got[1], "2s POST /api/v1/namespaces/default/events {") {
			t.Errorf("requests:\n%s", strings.Join(got, "\n"))
		}
		e.Event(about("motd", "uid-b"), corev1.EventTypeNormal, "Changed", "configuration applied")
		if got = d.after(time.Second); len(got) != 1 || !strings.Contains(got[0], " POST ") {
			t.Errorf("requests:\n%s", strings.Join(got, "\n"))
		}
		if d.writes[Written] != 4 || d.writes[Failed] != 1 || d.log.Drain() != "" {
			t.Errorf("metrics %v", d.writes)
		}
	})
}

// An Event is created in its object's namespace. Objects with the same name are counted
// separately.
func TestEvents_namespaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, d := newEvents(t, echo)
		for _, about := range []corev1.ObjectReference{{Kind: "Node", Name: "a"}, {Kind: "Pod", Namespace: "apps", Name: "a"}, {Kind: "Pod", Namespace: "web", Name: "a"}} {
			e.Event(about, corev1.EventTypeNormal, "Changed", "configuration applied")
		}
		got := d.after(time.Second)
		for i, space := range []string{"default", "apps", "web"} {
			if len(got) != 3 || !strings.HasPrefix(got[i], "0s POST /api/v1/namespaces/"+space+"/events ") {
				t.Errorf("requests:\n%s", strings.Join(got, "\n"))
			}
		}
	})
}

func TestEvents_fail(t *testing.T) {
	const probed = "0s 4s 8s 13s 23s 40s 1m14s 2m15s" // the server is ready, so each waits for a probe and its back-off
	tests := []struct {
		name     string
		response kubetest.Response
		want     string // when requests arrived
	}{
		{"no connection", kubetest.Response{}, probed},
		{"500", kubetest.ErrorResponse(500, "", "etcdserver: mvcc: database space exceeded", ""), probed},
		{"429 with a pause", kubetest.ErrorResponse(429, metav1.StatusReasonTooManyRequests, "slow down", `{"retryAfterSeconds":90}`), "0s 1m30s"},
		{"403", kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, `events is forbidden: User "x" cannot create resource "events" in API group "" in the namespace "default"`, ""), "0s 1s 3s 7s"},
		{"a deleted namespace", kubetest.ErrorResponse(404, metav1.StatusReasonNotFound, `namespaces "default" not found`, ""), "0s"},
		{"422", kubetest.ErrorResponse(422, metav1.StatusReasonInvalid, "is invalid", ""), "0s"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e, d := newEvents(t, func(string) kubetest.Response { return tt.response })
				e.Event(about("motd", "uid-a"), corev1.EventTypeNormal, "Changed", "configuration applied")
				var times []string
				for _, r := range d.after(150 * time.Second) {
					times = append(times, strings.Fields(r)[0])
				}
				if got := strings.Join(times, " "); got != tt.want {
					t.Errorf("requests at %s, want %s", got, tt.want)
				}
				got := d.log.Drain()
				if strings.Count(got, "\n") != 1 || !strings.Contains(got, "create events default/") {
					t.Errorf("log:\n%s", got)
				}
				if tt.name == "403" && !strings.Contains(got, "give the agent's ServiceAccount create on events, as deploy/kubernetes does") {
					t.Errorf("log:\n%s", got)
				}
				d.api.SetHandler(echo)
				e.Event(about("sshd", "uid-b"), corev1.EventTypeNormal, "Changed", "configuration applied")
				if err := flush(t, e, time.Minute); err != nil {
					t.Error(err)
				}
				if got := d.log.Drain(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "Event delivery recovered") {
					t.Errorf("log:\n%s", got)
				}
			})
		})
	}
}

func TestEvents_areLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, d := newEvents(t, func(string) kubetest.Response { return kubetest.Response{} })
		for i := range 2 * maxQueue {
			e.Event(about(fmt.Sprint("c", i), "uid"), corev1.EventTypeNormal, "Changed", "configuration applied") // returns at once
		}
		if got := d.after(time.Second); len(got) != 1 || d.writes[Withheld] < maxQueue-1 {
			t.Errorf("%d requests, metrics %v", len(got), d.writes)
		}
		if err := flush(t, e, time.Second); err == nil || !strings.Contains(err.Error(), "Events not sent: create events default/") {
			t.Error(err)
		}
		d.api.SetHandler(echo)
		d.after(time.Minute)
		if err := e.Flush(t.Context()); err != nil || d.writes[Written]+d.writes[Withheld] != 2*maxQueue {
			t.Errorf("%v, metrics %v", err, d.writes)
		}
		// A NodeConfig with too many Events is throttled.
		for i := range 100 {
			e.Event(about("loud", "uid"), corev1.EventTypeNormal, "Changed", fmt.Sprint("configuration applied ", i))
		}
		if got := d.after(5 * time.Minute); len(got) != 25 {
			t.Errorf("%d requests", len(got))
		}
		for range 3 {
			e.Event(about("loud", "uid"), corev1.EventTypeNormal, "Changed", "configuration applied")
		}
		if got := d.after(time.Minute); len(got) != 1 {
			t.Errorf("%d requests after five minutes", len(got))
		}
	})
}
