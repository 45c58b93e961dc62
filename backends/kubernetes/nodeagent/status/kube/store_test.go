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

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/test/support/kubetest"
)

const statusPath = " PATCH /apis/keel.tlspu.io/v1alpha1/nodeconfigs/motd/status "

// patched returns a patch of motd's entry at a time, with more before its fields.
func patched(at, more, message string, generation int64) string {
	return at + statusPath + `{"status":{"nodes":{"n1":` + entryOf(message, generation) + `}` + more + `}}`
}

func TestStore_writesItsEntry(t *testing.T) {
	const never = `{"causes":[{"reason":"FieldValueInvalid","message":"must not decrease","field":"status.observedGeneration"}]}`
	const newer = "ValidatingAdmissionPolicy 'keel' denied request: status.observedGeneration: is newer than the NodeConfig"
	tests := []struct {
		name      string
		known     kubesource.Metadata
		responses []kubetest.Response
		then      kubesource.Metadata // from the watch, after the first requests
		want      []string
		again     []string // after a minute
	}{
		{"of a new generation", kubesource.Metadata{UID: "a", Generation: 3, Observed: 2}, []kubetest.Response{metadata("a", "8")}, kubesource.Metadata{},
			[]string{patched("0s", `,"observedGeneration":3`, "m", 3)}, nil},
		{"a controller owns observedGeneration", kubesource.Metadata{UID: "a", Generation: 3, Observed: 2, Counts: new(v1alpha1.NodeCounts)}, []kubetest.Response{metadata("a", "8")}, kubesource.Metadata{},
			[]string{patched("0s", "", "m", 3)}, nil},
		{"of one that was observed", kubesource.Metadata{UID: "a", Generation: 3, Observed: 3}, []kubetest.Response{metadata("a", "8")}, kubesource.Metadata{},
			[]string{patched("0s", "", "m", 3)}, nil},
		{"of one that is gone by a backup", kubesource.Metadata{UID: "a", Generation: 2, Observed: 2}, []kubetest.Response{metadata("a", "8")}, kubesource.Metadata{},
			[]string{patched("0s", "", "m", 3)}, nil},
		{"of one that is older than another agent's", kubesource.Metadata{UID: "a", Generation: 3, Observed: 2},
			[]kubetest.Response{kubetest.ErrorResponse(422, metav1.StatusReasonInvalid, "must not decrease", never), metadata("a", "8")}, kubesource.Metadata{},
			[]string{patched("0s", `,"observedGeneration":3`, "m", 3), patched("0s", "", "m", 3)}, nil},
		{"recreated, and the watch is late", kubesource.Metadata{UID: "a", Generation: 3}, []kubetest.Response{kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, newer, "")}, kubesource.Metadata{UID: "b", Generation: 1},
			[]string{patched("0s", `,"observedGeneration":3`, "m", 3)}, nil},
		{"restored, and the watch is late", kubesource.Metadata{UID: "a", Generation: 3},
			[]kubetest.Response{kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, newer, ""), metadata("a", "8")}, kubesource.Metadata{UID: "a", Generation: 2},
			[]string{patched("0s", `,"observedGeneration":3`, "m", 3)}, []string{patched("1s", "", "m", 3)}},
		{"gone", kubesource.Metadata{UID: "a", Generation: 3, Observed: 3}, []kubetest.Response{kubetest.ErrorResponse(404, metav1.StatusReasonNotFound, "not found", "")}, kubesource.Metadata{},
			[]string{patched("0s", "", "m", 3)}, nil},
		{"recreated", kubesource.Metadata{UID: "b", Generation: 3, Observed: 3}, []kubetest.Response{metadata("b", "8")}, kubesource.Metadata{}, nil, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, ModeMap, kubetest.InOrder(tt.responses...))
				f.setMetadata("motd", tt.known)
				f.Enqueue("motd", "a", statusOf("m", 3))
				if diff := cmp.Diff(tt.want, f.after(0)); diff != "" {
					t.Errorf("requests (-want +got):\n%s", diff)
				}
				for _, accept := range f.api.Accepts() {
					if !strings.Contains(accept, "application/json;as=PartialObjectMetadata;") {
						t.Errorf("requested %s: with the statuses of all nodes", accept)
					}
				}
				if tt.then.UID != "" {
					f.setMetadata("motd", tt.then)
				}
				if diff := cmp.Diff(tt.again, f.after(time.Minute)); diff != "" {
					t.Errorf("requests later (-want +got):\n%s", diff)
				}
				if err := f.Flush(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// probed lists the times of requests that fail although the server is ready: each waits
// for a probe and for the backoff.
const probed = "0s 4s 8s 13s 23s 40s 1m14s 2m15s"

func TestStore_retries(t *testing.T) {
	later := http.Header{"Retry-After": {"7"}, "Content-Type": {"text/plain"}}
	const forbidden = `nodeconfigs.keel.tlspu.io "motd" is forbidden: User "x" cannot patch resource "nodeconfigs/status" in API group "keel.tlspu.io" at the cluster scope`
	tests := []struct {
		name     string
		response kubetest.Response
		want     string // when requests arrived
		log      string // after the first failure; later ones log nothing
	}{
		{"no connection", kubetest.Response{}, probed, "connection refused"},
		{"500", kubetest.ErrorResponse(500, "", "etcdserver: mvcc: database space exceeded", ""), probed, "database space exceeded"},
		{"503 with a pause", kubetest.Response{Code: 503, Body: "busy", Header: later}, "0s 7s 14s 21s 29s 45s 1m17s 2m17s", "currently unable to handle"},
		{"429 with a pause, as a Status", kubetest.ErrorResponse(429, metav1.StatusReasonTooManyRequests, "slow down", `{"retryAfterSeconds":90}`), "0s 1m30s", "slow down"},
		{"401", kubetest.ErrorResponse(401, metav1.StatusReasonUnauthorized, "Unauthorized", ""), "0s 1s 3s 7s 15s 31s 1m3s 2m3s", "Unauthorized"},
		{"403", kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, forbidden, ""), "0s 1s 3s 7s 15s 31s 1m3s 2m3s",
			"give the agent's ServiceAccount patch on nodeconfigs/status, as deploy/kubernetes does"},
		{"404 of a resource", kubetest.Response{Code: 404, Body: "404 page not found", Header: http.Header{"Content-Type": {"text/plain"}}}, "0s 1s 3s 7s 15s 31s 1m3s 2m3s", "could not find the requested resource"},
		{"409", kubetest.ErrorResponse(409, metav1.StatusReasonConflict, "has been modified", ""), "0s 1s 3s 7s 15s 31s 1m3s 2m3s", "has been modified"},
		{"422", kubetest.ErrorResponse(422, metav1.StatusReasonInvalid, "is invalid", ""), "0s 1s 3s 7s 15s 31s 1m3s 2m3s", "is invalid"},
		{"no JSON", kubetest.Response{Code: 200, Body: "{"}, "0s 1s 3s 7s 15s 31s 1m3s 2m3s", "JSON"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ok := false
				f := newFixture(t, ModeMap, func(string) kubetest.Response {
					if ok {
						return metadata("a", "8")
					}
					return tt.response
				})
				f.setMetadata("motd", kubesource.Metadata{UID: "a", Generation: 1, Observed: 1})
				f.Enqueue("motd", "a", statusOf("m", 1))
				var times []string
				for _, r := range f.after(150 * time.Second) {
					times = append(times, strings.Fields(r)[0])
				}
				if got := strings.Join(times, " "); got != tt.want {
					t.Errorf("requests at %s, want %s", got, tt.want)
				}
				if got := f.log.Drain(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "level=ERROR") || !strings.Contains(got, tt.log) ||
					!strings.Contains(got, "patch nodeconfigs/status motd") {
					t.Errorf("log:\n%s", got)
				}
				if s, known := f.Current("motd"); !known || s.Message != "m" {
					t.Errorf("before: %v, %v", s, known)
				}
				f.api.Change(func() { ok = true })
				f.after(time.Minute)
				if err := f.Flush(t.Context()); err != nil {
					t.Error(err)
				}
				if got := f.log.Drain(); strings.Count(got, "\n") != 1 || !strings.Contains(got, " recovered") {
					t.Errorf("log:\n%s", got)
				}
				if f.wrote[kubeclient.Written] == 0 || f.wrote[kubeclient.Failed] < 2 && tt.name != "no JSON" {
					t.Errorf("metrics %v", f.wrote)
				}
			})
		})
	}
}

func TestStore_latestWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down := true
		var d *fixture
		d = newFixture(t, ModeMap, func(request string) kubetest.Response {
			switch {
			case down:
				return kubetest.Response{}
			case strings.Contains(request, `"third"`):
				d.Enqueue("motd", "a", statusOf("fourth", 1)) // while the third is being sent
			}
			return metadata("a", "8")
		})
		for _, name := range []string{"motd", "issue", "sshd"} {
			d.setMetadata(name, kubesource.Metadata{UID: "a", Generation: 1, Observed: 1, ResourceVersion: "7"})
			d.Enqueue(name, "a", statusOf("first", 1))
		}
		d.after(time.Minute)
		d.Enqueue("motd", "a", statusOf("second", 1))
		d.Enqueue("motd", "a", statusOf("third", 1))
		d.forget("issue")
		d.forget("sshd")
		d.after(0)
		d.api.Change(func() { down = false })
		got := d.after(time.Minute)
		want := []string{patched("1m14s", "", "third", 1), patched("1m14s", "", "fourth", 1)}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("requests (-want +got):\n%s", diff)
		}
		if s, ok := d.Current("motd"); !ok || s.Message != "fourth" {
			t.Errorf("before: %v, %v", s, ok)
		}
	})
}

// One rejection does not delay the others. If all fail, one request is enough.
func TestStore_others(t *testing.T) {
	for name, refused := range map[string]kubetest.Response{
		"invalid": kubetest.ErrorResponse(422, metav1.StatusReasonInvalid, "is invalid", ""),
		"stale":   kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, "status.observedGeneration: is newer than the NodeConfig", ""),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { others(t, refused) })
		})
	}
}

func others(t *testing.T, refused kubetest.Response) {
	f := newFixture(t, ModeMap, func(request string) kubetest.Response {
		if strings.Contains(request, "/c5/") {
			return refused
		}
		return metadata("a", "8")
	})
	for i := range 10 {
		name := fmt.Sprint("c", i)
		f.setMetadata(name, kubesource.Metadata{UID: "a"})
		f.Enqueue(name, "a", statusOf("m", 0))
	}
	if got := f.after(0); len(got) != 10 || !strings.Contains(got[0], "/c0/") || !strings.Contains(got[9], "/c9/") {
		t.Errorf("requests:\n%s", strings.Join(got, "\n"))
	}
	f.after(time.Minute)
	f.setMetadata("new", kubesource.Metadata{UID: "a"})
	f.Enqueue("new", "a", statusOf("m", 0))
	if got := f.after(0); len(got) != 1 {
		t.Errorf("requests:\n%s", strings.Join(got, "\n"))
	}

	// Writes are forbidden, then allowed, twice. Each time the backoff starts again.
	for range 2 {
		f.api.Change(func() { // no response comes before all are reported
			f.api.Handler = kubetest.InOrder(kubetest.ErrorResponse(403, metav1.StatusReasonForbidden, "no", ""))
			for i := range 10 {
				f.Enqueue(fmt.Sprint("c", i), "a", statusOf("m2", 0))
			}
		})
		got := f.after(10 * time.Second)
		if len(got) != 4 { // after 0, 1, 3 and 7 s
			t.Errorf("requests:\n%s", strings.Join(got, "\n"))
		}
		seen := map[string]bool{}
		for _, r := range got {
			seen[strings.Fields(r)[2]] = true
		}
		if len(seen) != len(got) {
			t.Errorf("one is retried before the others: %v", seen)
		}
		f.api.SetHandler(kubetest.InOrder(metadata("a", "8")))
		if got := f.after(time.Minute); len(got) != 10 {
			t.Errorf("requests:\n%s", strings.Join(got, "\n"))
		}
	}
}

// A waiting status belongs to the NodeConfig that it was reported for, not to a later
// one with the same name.
func TestStore_anotherOfThatName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, ModeMap, kubetest.InOrder(kubetest.Response{}))
		f.setMetadata("motd", kubesource.Metadata{UID: "a", ResourceVersion: "7"})
		f.Enqueue("motd", "a", statusOf("of a", 1))
		f.after(0)
		f.setMetadata("motd", kubesource.Metadata{UID: "b", ResourceVersion: "9"})
		if s, ok := f.Current("motd"); ok {
			t.Errorf("before %v", s)
		}
		f.Enqueue("motd", "b", statusOf("of b", 1))
		f.api.SetHandler(func(string) kubetest.Response {
			// While the old one's status is being sent.
			f.setMetadata("motd", kubesource.Metadata{UID: "c", ResourceVersion: "9"})
			f.Enqueue("motd", "c", statusOf("of c", 1))
			f.api.Handler = kubetest.InOrder(metadata("c", "10"))
			return kubetest.ErrorResponse(404, metav1.StatusReasonNotFound, "not found", "")
		})
		if diff := cmp.Diff([]string{patched("4s", "", "of b", 1), patched("4s", "", "of c", 1)}, f.after(time.Minute)); diff != "" {
			t.Errorf("requests (-want +got):\n%s", diff)
		}
		if s, ok := f.Current("motd"); !ok || s.Message != "of c" {
			t.Errorf("before %v", s)
		}
	})
}

func TestStore_before(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, ModeMap, kubetest.InOrder(kubetest.Response{}))
		before := func(want string) {
			t.Helper()
			s, ok := f.Current("motd")
			if ok != (want != "") || s.Message != want {
				t.Errorf("before: %v, %v, want %q", s, ok, want)
			}
		}
		own := func(message string) *v1alpha1.NodeStatus { s := statusOf(message, 1); return &s }
		before("")
		f.setMetadata("motd", kubesource.Metadata{UID: "a", ResourceVersion: "9"})
		before("")
		f.setMetadata("motd", kubesource.Metadata{UID: "a", ResourceVersion: "9", Status: own("watched")})
		before("watched")
		f.Enqueue("motd", "a", statusOf("waits", 1))
		f.after(0)
		before("waits")
		f.api.SetHandler(kubetest.InOrder(metadata("a", "10")))
		f.after(time.Minute)
		before("waits")
		f.setMetadata("motd", kubesource.Metadata{UID: "a", ResourceVersion: "9", Status: own("old")}) // the watch lags
		before("waits")
		f.setMetadata("motd", kubesource.Metadata{UID: "a", ResourceVersion: "10", Status: own("waits")})
		before("waits")
		f.setMetadata("motd", kubesource.Metadata{UID: "a", ResourceVersion: "11"}) // removed by another client
		before("")
		f.setMetadata("motd", kubesource.Metadata{UID: "b", ResourceVersion: "12"})
		before("")

		// The NodeConfig was recreated while the watch lagged, and got the old one's status.
		f.api.SetHandler(kubetest.InOrder(metadata("c", "20")))
		f.Enqueue("motd", "b", statusOf("of b", 1))
		f.after(0)
		f.setMetadata("motd", kubesource.Metadata{UID: "c", ResourceVersion: "20", Status: own("of b")})
		before("of b")

		f.api.SetHandler(kubetest.InOrder(metadata("c", "21")))
		f.Enqueue("motd", "c", statusOf("of c", 1))
		before("of c")
		f.after(0)
		before("of c")
	})
}
