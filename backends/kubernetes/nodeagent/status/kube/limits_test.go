package kube

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/test/support/kubetest"
)

func TestStore_tooLarge(t *testing.T) {
	const many = `{"causes":[{"reason":"FieldValueTooMany","message":"Too many: 5001","field":"status.nodes"}]}`
	tests := []struct {
		name     string
		size     int
		response kubetest.Response
		requests int // of the first try, and as many each 10 minutes
	}{
		{"as the watch shows", maxSize - 50, kubetest.Response{}, 0},
		{"for the server", 1000, kubetest.Response{Code: 413, Body: "Request entity too large", Header: http.Header{"Content-Type": {"text/plain"}}}, 1},
		{"for etcd", 1000, kubetest.ErrorResponse(500, "", "etcdserver: request is too large", ""), 1},
		{"for etcd's client", 1000, kubetest.ErrorResponse(500, "", "rpc error: trying to send message larger than max (3 vs. 2)", ""), 1},
		{"too many nodes", 1000, kubetest.ErrorResponse(422, metav1.StatusReasonInvalid, "is invalid", many), 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, ModeMap, kubetest.InOrder(tt.response))
				f.setMetadata("motd", kubesource.Metadata{UID: "a", Size: tt.size})
				f.setMetadata("sshd", kubesource.Metadata{UID: "b"})
				for _, message := range []string{"m", "m2"} { // it stays withheld
					f.Enqueue("motd", "a", statusOf(message, 0))
					if got := f.after(time.Hour - time.Second); len(got) != tt.requests*int(time.Hour/tooLargeRetryInterval) {
						t.Errorf("requests:\n%s", strings.Join(got, "\n"))
					}
				}
				if diff := cmp.Diff([]string{"motd a Warning StatusTooLarge"}, f.events); diff != "" {
					t.Errorf("Events (-want +got):\n%s", diff)
				}
				if got := f.log.Drain(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "--status=node") {
					t.Errorf("log:\n%s", got)
				}
				if s, ok := f.Current("motd"); !ok || s.Message != "m2" || f.wrote[kubeclient.Withheld] != 1 || f.Withheld() != 1 {
					t.Errorf("before: %v, %v; metrics %v", s, ok, f.wrote)
				}
				if err := f.Flush(t.Context()); err == nil || !strings.HasPrefix(err.Error(), "status not sent for motd: status too large: ") {
					t.Error(err)
				}
				f.api.SetHandler(kubetest.InOrder(metadata("b", "8")))
				f.Enqueue("sshd", "b", statusOf("m", 0)) // others go on
				if got := f.after(0); len(got) != 1 {
					t.Errorf("requests:\n%s", strings.Join(got, "\n"))
				}
				f.api.SetHandler(kubetest.InOrder(metadata("a", "8")))
				f.setMetadata("motd", kubesource.Metadata{UID: "a", Size: tt.size / 2})
				if got := f.after(tooLargeRetryInterval); len(got) != 1 || !strings.Contains(got[0], `"m2"`) || f.Withheld() != 0 {
					t.Errorf("requests:\n%s\n%d withheld", strings.Join(got, "\n"), f.Withheld())
				}
			})
		})
	}
}

func TestStore_flush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, ModeMap, kubetest.InOrder(kubetest.Response{}))
		if err := f.Flush(t.Context()); err != nil {
			t.Errorf("nothing waits: %v", err)
		}
		for i := range 7 {
			name := fmt.Sprint("c", i)
			f.setMetadata(name, kubesource.Metadata{UID: "a"})
			f.Enqueue(name, "a", statusOf("m", 0))
		}
		f.after(100 * time.Second)
		began := time.Now()
		err := f.Flush(deadline(t, 2500*time.Millisecond))
		if err == nil || !strings.HasPrefix(err.Error(), "status not sent for c0, c1, c2, c3, c4, 2 more: patch nodeconfigs/status c") || !strings.HasSuffix(err.Error(), "connection refused") {
			t.Error(err)
		}
		if took := time.Since(began); took != 2500*time.Millisecond {
			t.Errorf("it took %v", took)
		}
		f.api.SetHandler(kubetest.InOrder(metadata("a", "8")))
		if err := f.Flush(t.Context()); err != nil {
			t.Error(err)
		}
		if got := f.after(0); len(got) != 7 {
			t.Errorf("requests:\n%s", strings.Join(got, "\n"))
		}
	})
}

// An existing entry may be replaced beyond the limit for new ones.
func TestStore_tooLargeForNewEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, ModeMap, kubetest.InOrder(metadata("a", "8"), metadata("a", "9")))
		own := statusOf("before", 0)
		f.setMetadata("motd", kubesource.Metadata{UID: "a", Size: maxSize + 1000, Status: &own})
		f.Enqueue("motd", "a", statusOf("m", 0))
		if got := f.after(time.Minute); len(got) != 1 || len(f.events) != 0 {
			t.Errorf("requests:\n%s\nEvents %v", strings.Join(got, "\n"), f.events)
		}
		f.setMetadata("motd", kubesource.Metadata{UID: "a", ResourceVersion: "8", Size: maxReplaced, Status: &own})
		f.Enqueue("motd", "a", statusOf("m2", 0))
		if got := f.after(time.Minute); len(got) != 0 || len(f.events) != 1 {
			t.Errorf("requests:\n%s\nEvents %v", strings.Join(got, "\n"), f.events)
		}
	})
}

func TestStore_err(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, ModeMap, kubetest.InOrder(kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, "is forbidden", ""), metadata("a", "8")))
		f.setMetadata("motd", kubesource.Metadata{UID: "a"})
		if err := f.Err(); err != nil {
			t.Error(err)
		}
		f.Enqueue("motd", "a", statusOf("m", 0))
		if got := f.after(time.Millisecond); len(got) != 1 || f.Err() == nil {
			t.Errorf("after %d requests: %v", len(got), f.Err())
		}
		if got := f.after(time.Minute); len(got) != 1 || f.Err() != nil {
			t.Errorf("after %d requests: %v", len(got), f.Err())
		}
	})
}

// Without waiting statuses there is no error: readiness would otherwise wait for a
// write that never comes.
func TestStore_errOnlyWhileSomethingWaits(t *testing.T) {
	forbidden := kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, "is forbidden", "")
	deleted := kubetest.ErrorResponse(404, metav1.StatusReasonNotFound, "not found", "")
	tests := []struct {
		name     string
		response kubetest.Response // to the first requests for motd
		later    kubetest.Response // to later ones
		then     func(f *fixture)  // after the first failure
	}{
		{"deleted", forbidden, forbidden, func(d *fixture) { d.forget("motd") }},
		{"deleted while the server is away", kubetest.Response{}, kubetest.Response{}, func(d *fixture) { d.forget("motd"); d.api.SetHandler(kubetest.InOrder(metadata("a", "8"))) }},
		{"recreated", forbidden, forbidden, func(d *fixture) { d.setMetadata("motd", kubesource.Metadata{UID: "b"}) }},
		{"answered 404", kubetest.Response{}, deleted, func(*fixture) {}},
		{"withheld", forbidden, kubetest.Response{Code: 413, Body: "Request entity too large", Header: http.Header{"Content-Type": {"text/plain"}}}, func(*fixture) {}},
		{"refused for itself", forbidden, kubetest.ErrorResponse(422, metav1.StatusReasonInvalid, "is invalid", ""), func(*fixture) {}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newFixture(t, ModeMap, kubetest.InOrder(tt.response, tt.later))
				d.setMetadata("motd", kubesource.Metadata{UID: "a"})
				d.Enqueue("motd", "a", statusOf("m", 0))
				d.after(time.Millisecond)
				if d.Err() == nil {
					t.Fatal("no error while it cannot be sent")
				}
				tt.then(d)
				if d.after(time.Minute); d.Err() != nil {
					t.Errorf("nothing is waiting, and yet: %v", d.Err())
				}
			})
		})
	}
}

// The error stays while other statuses are waiting.
func TestStore_errOnlyWhileQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, ModeMap, kubetest.InOrder(kubetest.Response{}))
		f.setMetadata("motd", kubesource.Metadata{UID: "a"})
		f.setMetadata("sshd", kubesource.Metadata{UID: "b"})
		f.Enqueue("motd", "a", statusOf("m", 0))
		f.Enqueue("sshd", "b", statusOf("m", 0))
		f.after(time.Minute)
		f.forget("motd")
		if f.after(time.Minute); f.Err() == nil {
			t.Error("no error, although one cannot be sent")
		}
	})
}

// Each withheld status counts once, however often the Store wakes up.
func TestStore_countsWithheldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, ModeMap, kubetest.InOrder(metadata("x", "8")))
		f.setMetadata("fits", kubesource.Metadata{UID: "x"})
		for i := range 200 {
			name := fmt.Sprint("large-", i)
			f.setMetadata(name, kubesource.Metadata{UID: "a", Size: maxSize})
			f.Enqueue(name, "a", statusOf("m", 0))
		}
		for range 10 {
			f.Enqueue("fits", "x", statusOf("m", 0))
			f.after(time.Minute)
		}
		if f.wrote[kubeclient.Withheld] != 200 || f.Withheld() != 200 {
			t.Errorf("%d counted and %d withheld, want 200", f.wrote[kubeclient.Withheld], f.Withheld())
		}
	})
}
