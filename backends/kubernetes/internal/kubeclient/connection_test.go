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
	"github.com/tlspu/keel/test/kubetest"
)

// lineOf returns the client of a node for a server that answers with probe.
func lineOf(t *testing.T, node string, probe func() error) *Client {
	c := clientOf(t, nil, options(node, nil))
	c.probe = func(context.Context) error { return probe() }
	return c
}

// All that wait for the server continue soon after it is back. However many wait, there
// is one probe at a time.
func TestAwait_outages(t *testing.T) {
	unready := apierrors.NewInternalError(errors.New("etcd failed"))
	tests := []struct {
		name string
		says func(since time.Duration) error // answer of the server at that time
		want bool                            // the server was down
		most time.Duration                   // until all continue
	}{
		{"it answers", func(time.Duration) error { return nil }, false, probeTime},
		{"an outage of 38 s", func(d time.Duration) error {
			if d < 38*time.Second {
				return errNoAnswer
			}
			return nil
		}, true, 38*time.Second + probeTime},
		{"it starts, and is not ready for a while", func(d time.Duration) error {
			switch {
			case d < 10*time.Second:
				return errNoAnswer
			case d < 20*time.Second:
				return unready
			}
			return nil
		}, true, 20*time.Second + probeTime},
		{"it never calls itself ready", func(time.Duration) error { return unready }, true, unreadyTime + 2*probeTime},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, probes := time.Now(), 0
				c := lineOf(t, "n1", func() error { probes++; return tt.says(time.Since(began)) })
				ended := make(chan bool)
				for range 5 {
					go func() { ended <- c.Await(t.Context()) }()
				}
				for range 5 {
					if down := <-ended; down != tt.want {
						t.Errorf("it was away: %v, want %v", down, tt.want)
					}
				}
				took := time.Since(began)
				if took > tt.most || time.Duration(probes) > took/probeTime+2 {
					t.Errorf("went on after %s and %d probes", took, probes)
				}
			})
		})
	}
}

// The probes of many nodes are spread evenly over the interval.
func TestAwait_spreadsAFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, parts = 1000, 10
		began := time.Now()
		var counts [parts]atomic.Int32
		for i := range nodes {
			c := lineOf(t, fmt.Sprint("worker-", i), func() error {
				counts[time.Since(began)*parts/(probeTime+1)].Add(1)
				return nil
			})
			go c.Await(t.Context())
		}
		<-time.After(probeTime)
		synctest.Wait()
		for i := range counts {
			if n := counts[i].Load(); n < nodes/parts/2 || n > nodes/parts*2 {
				t.Errorf("part %d of %s has %d probes, want about %d", i, probeTime, n, nodes/parts)
			}
		}
	})
}

// A caller that leaves gets no answer, and the others keep waiting.
func TestAwait_waitsForThoseWhoStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := lineOf(t, "n1", func() error {
			if time.Since(began) < time.Minute {
				return errNoAnswer
			}
			return nil
		})
		waiting, leave := context.WithCancel(t.Context())
		left, stays := make(chan bool), make(chan bool)
		go func() { left <- c.Await(waiting) }()
		synctest.Wait()
		go func() { stays <- c.Await(t.Context()) }()
		<-time.After(10 * time.Second)
		leave()
		if <-left {
			t.Error("a caller that left got an answer")
		}
		if down := <-stays; !down || time.Since(began) < time.Minute {
			t.Errorf("a caller that stayed got an answer after %s: %v", time.Since(began), down)
		}
	})
}

// After a request without an answer a feed repeats it when the server is ready. After
// an answer the reflector backs off.
func TestFeed_asksAgain(t *testing.T) {
	const empty = `{"kind":"NodeConfigList","apiVersion":"keel.tlspu.io/v1alpha1","metadata":{"resourceVersion":"7"},"items":[]}`
	away := func(d time.Duration) bool { return d < 38*time.Second }
	tests := []struct {
		name    string
		away    kubetest.Answer // answer of the server and to probes during the outage
		then    kubetest.Answer
		ready   bool // probes succeed all the time
		wantErr bool
		asked   int
		most    time.Duration
		least   time.Duration
	}{
		{"no answer", kubetest.Answer{}, kubetest.Answer{Code: 200, Body: empty}, false, false, 2, 38*time.Second + probeTime, 0},
		{"an answer that it is not ready", kubetest.Refusal(503, "ServiceUnavailable", "starts", ""), kubetest.Answer{Code: 200, Body: empty}, false, false, 3, 38*time.Second + probeTime, 0},
		{"a refusal", kubetest.Refusal(403, "Forbidden", "no", ""), kubetest.Answer{}, true, true, 1, 0, 0},
		{"an answer that cannot be read", kubetest.Answer{Code: 200, Body: "{"}, kubetest.Answer{}, true, true, 1, 0, 0},
		{"an error of a server that is ready", kubetest.Refusal(500, "InternalError", "etcd", ""), kubetest.Answer{}, true, true, 1, probeTime, 0},
		{"a server that is full", kubetest.Answer{Code: 429, Body: "busy", Header: http.Header{"Content-Type": {"text/plain"}, "Retry-After": {"7"}}}, kubetest.Answer{}, true, true, 1, 7*time.Second + probeTime, 7 * time.Second},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, asked := time.Now(), 0
				api := kubetest.NewFake(func(request string) kubetest.Answer {
					if strings.Contains(request, "/readyz") {
						if tt.ready || !away(time.Since(began)) {
							return kubetest.Answer{Code: 200, Body: "ok", Header: http.Header{"Content-Type": {"text/plain"}}}
						}
						return tt.away
					}
					asked++
					if away(time.Since(began)) {
						return tt.away
					}
					return tt.then
				})
				f := feed{client: clientOf(t, api, options("n1", nil)), Feed: Feed{Group: v1alpha1.GroupVersion, Resource: "nodeconfigs", Heard: func(error) {}}}
				_, err := f.listWatch(t.Context()).ListWithContextFunc(t.Context(), metav1.ListOptions{})
				if took := time.Since(began); (err != nil) != tt.wantErr || asked != tt.asked || took > tt.most || took < tt.least {
					t.Errorf("%v after %d requests and %s", err, asked, took)
				}
			})
		})
	}
}
