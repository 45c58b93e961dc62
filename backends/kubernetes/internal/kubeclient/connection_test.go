package kubeclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/kubetest"
)

// probingClient returns a client that uses probe as its readiness check.
func probingClient(t *testing.T, node string, probe func() error) *Client {
	c := clientOf(t, nil, options(node, nil))
	c.probe = func(context.Context) error { return probe() }
	return c
}

// All waiters resume soon after the server is back, and share one prober.
func TestWaitReady_outages(t *testing.T) {
	unready := apierrors.NewInternalError(errors.New("etcd failed"))
	tests := []struct {
		name    string
		respond func(since time.Duration) error // the probe result at that time
		want    bool                            // the server was down
		most    time.Duration                   // until all waiters resume
	}{
		{"it answers", func(time.Duration) error { return nil }, false, probeInterval},
		{"an outage of 38 s", func(d time.Duration) error {
			if d < 38*time.Second {
				return errNoResponse
			}
			return nil
		}, true, 38*time.Second + probeInterval},
		{"it starts, and is not ready for a while", func(d time.Duration) error {
			switch {
			case d < 10*time.Second:
				return errNoResponse
			case d < 20*time.Second:
				return unready
			}
			return nil
		}, true, 20*time.Second + probeInterval},
		{"it never calls itself ready", func(time.Duration) error { return unready }, true, unreadyTimeout + 2*probeInterval},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, probes := time.Now(), 0
				c := probingClient(t, "n1", func() error { probes++; return tt.respond(time.Since(began)) })
				ended := make(chan bool)
				for range 5 {
					go func() { ended <- c.WaitReady(t.Context()) }()
				}
				for range 5 {
					if down := <-ended; down != tt.want {
						t.Errorf("it was away: %v, want %v", down, tt.want)
					}
				}
				took := time.Since(began)
				if took > tt.most || time.Duration(probes) > took/probeInterval+2 {
					t.Errorf("went on after %s and %d probes", took, probes)
				}
			})
		})
	}
}

// The probes of many nodes are spread evenly over the interval.
func TestWaitReady_spreadsAFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, parts = 1000, 10
		began := time.Now()
		var counts [parts]atomic.Int32
		for i := range nodes {
			c := probingClient(t, fmt.Sprint("worker-", i), func() error {
				counts[time.Since(began)*parts/(probeInterval+1)].Add(1)
				return nil
			})
			go c.WaitReady(t.Context())
		}
		<-time.After(probeInterval)
		synctest.Wait()
		for i := range counts {
			if n := counts[i].Load(); n < nodes/parts/2 || n > nodes/parts*2 {
				t.Errorf("part %d of %s has %d probes, want about %d", i, probeInterval, n, nodes/parts)
			}
		}
	})
}

// Cancelling one waiter does not release the others.
func TestWaitReady_cancellingOneKeepsOthersWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := probingClient(t, "n1", func() error {
			if time.Since(began) < time.Minute {
				return errNoResponse
			}
			return nil
		})
		waiting, leave := context.WithCancel(t.Context())
		left, stays := make(chan bool), make(chan bool)
		go func() { left <- c.WaitReady(waiting) }()
		synctest.Wait()
		go func() { stays <- c.WaitReady(t.Context()) }()
		<-time.After(10 * time.Second)
		leave()
		if <-left {
			t.Error("a caller that left got a response")
		}
		if down := <-stays; !down || time.Since(began) < time.Minute {
			t.Errorf("a caller that stayed got a response after %s: %v", time.Since(began), down)
		}
	})
}

// A watch retries as soon as an unreachable server is back. After an error response, the
// reflector backs off.
func TestWatch_retries(t *testing.T) {
	const empty = `{"kind":"NodeConfigList","apiVersion":"keel.tlspu.io/v1alpha1","metadata":{"resourceVersion":"7"},"items":[]}`
	down := func(d time.Duration) bool { return d < 38*time.Second }
	tests := []struct {
		name      string
		down      kubetest.Response // the response to all requests during the outage
		then      kubetest.Response
		ready     bool // probes succeed all the time
		wantErr   bool
		requested int
		most      time.Duration
		least     time.Duration
	}{
		{"no response", kubetest.Response{}, kubetest.Response{Code: 200, Body: empty}, false, false, 2, 38*time.Second + probeInterval, 0},
		{"a response that it is not ready", kubetest.ErrorResponse(503, "ServiceUnavailable", "starts", ""), kubetest.Response{Code: 200, Body: empty}, false, false, 3, 38*time.Second + probeInterval, 0},
		{"a refusal", kubetest.ErrorResponse(403, "Forbidden", "no", ""), kubetest.Response{}, true, true, 1, 0, 0},
		{"an unreadable response", kubetest.Response{Code: 200, Body: "{"}, kubetest.Response{}, true, true, 1, 0, 0},
		{"an error of a server that is ready", kubetest.ErrorResponse(500, "InternalError", "etcd", ""), kubetest.Response{}, true, true, 1, probeInterval, 0},
		{"a server that is full", kubetest.Response{Code: 429, Body: "busy", Header: http.Header{"Content-Type": {"text/plain"}, "Retry-After": {"7"}}}, kubetest.Response{}, true, true, 1, 7*time.Second + probeInterval, 7 * time.Second},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, requested := time.Now(), 0
				api := kubetest.NewFake(func(request string) kubetest.Response {
					if strings.Contains(request, "/readyz") {
						if tt.ready || !down(time.Since(began)) {
							return kubetest.Response{Code: 200, Body: "ok", Header: http.Header{"Content-Type": {"text/plain"}}}
						}
						return tt.down
					}
					requested++
					if down(time.Since(began)) {
						return tt.down
					}
					return tt.then
				})
				f := watcher{client: clientOf(t, api, options("n1", nil)), Watch: Watch{Group: v1alpha1.GroupVersion, Resource: "nodeconfigs", OnResult: func(error) {}}}
				_, err := f.listWatch(t.Context()).ListWithContextFunc(t.Context(), metav1.ListOptions{})
				if took := time.Since(began); (err != nil) != tt.wantErr || requested != tt.requested || took > tt.most || took < tt.least {
					t.Errorf("%v after %d requests and %s", err, requested, took)
				}
			})
		})
	}
}
