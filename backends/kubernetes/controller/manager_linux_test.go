package controller

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

func TestManager_noWritesAfterLosingLeadership(t *testing.T) {
	e := newTestEnv(t)
	var partitioned, deposed atomic.Bool
	var lateWrites atomic.Int32
	first := e
	first.renewDeadline = 8 * time.Second
	first.intercept = func(req *http.Request, next http.RoundTripper) (*http.Response, error) {
		if partitioned.Load() && strings.Contains(req.URL.Path, "/leases") {
			return nil, errors.New("partitioned")
		}
		if deposed.Load() && req.Method == http.MethodPatch {
			lateWrites.Add(1)
		}
		return next.RoundTrip(req)
	}
	e.createSource("failover", kata.DefaultKey)
	e.createKataConfig("failover", "failover", "failover")
	leader := first.startManager()
	e.awaitCondition("failover", reasonNoNodes)
	holder := func() string {
		var lease struct {
			Spec struct{ HolderIdentity string }
		}
		e.do(http.MethodGet, "/apis/coordination.k8s.io/v1/namespaces/keel-system/leases/"+component, nil, &lease)
		return lease.Spec.HolderIdentity
	}
	before := holder()

	// Only the Lease becomes unreachable, so the old leader could still see and patch Nodes.
	partitioned.Store(true)
	e.startManager()
	await.Until(t, "the standby takes over", func() bool { return holder() != before && len(leader.exited) > 0 })
	deposed.Store(true)
	if err := <-leader.exited; err == nil {
		t.Error("the old leader exited without an error")
	}
	e.createNode("failover", corev1.ConditionTrue, map[string]string{"failover": "yes"})
	e.awaitAssignment("failover", assigned("failover", "failover"))
	e.awaitCondition("failover", reasonPending)
	if n := lateWrites.Load(); n > 0 {
		t.Errorf("the old leader sent %d patches after the failover", n)
	}
}

func TestManager_objectsDeletedDuringWatchOutage(t *testing.T) {
	e := newTestEnv(t)
	outage, startOutage := context.WithCancel(t.Context())
	defer startOutage()
	recovered := make(chan struct{})
	e.intercept = func(req *http.Request, next http.RoundTripper) (*http.Response, error) {
		switch query := req.URL.Query(); {
		case query.Get("watch") != "true":
		case outage.Err() == nil:
			ctx, cancel := context.WithCancel(req.Context())
			context.AfterFunc(outage, cancel)
			req = req.WithContext(ctx)
		default:
			select {
			case <-recovered:
			case <-req.Context().Done():
			}
			if query.Get("sendInitialEvents") != "true" { // the history is compacted, which forces a relist
				return kubetest.NewFake(kubetest.InOrder(kubetest.ErrorResponse(http.StatusGone, metav1.StatusReasonExpired, "too old", ""))).RoundTrip(req)
			}
		}
		return next.RoundTrip(req)
	}
	e.createSource("outage", kata.DefaultKey)
	for _, name := range []string{"loses-node", "loses-config"} {
		e.createNode(name, corev1.ConditionTrue, map[string]string{name: "yes"})
		e.createKataConfig(name, name, "outage")
	}
	e.startManager()
	e.awaitCondition("loses-node", reasonPending, "not written")
	e.awaitCondition("loses-config", reasonPending, "not written")

	startOutage()
	e.do(http.MethodDelete, "/api/v1/nodes/loses-node", nil, nil)
	e.do(http.MethodDelete, kataConfigPath+"/loses-config", nil, nil)
	e.do(http.MethodPatch, kataConfigPath+"/loses-config", object{"metadata": object{"finalizers": nil}}, nil)
	close(recovered)
	e.awaitCondition("loses-node", reasonNoNodes)
	e.awaitAssignment("loses-config", assignment{kata.Enabled, "", releasedBy("loses-config"), ""})
}

// Each case changes an object while the controller's patch is in flight, as happens when a
// leader is paused. The API server must reject that patch, and the controller must retry.
func TestManager_optimisticLocks(t *testing.T) {
	const kataConfig, nodeConfig = kataConfigPath + "/locked", nodeConfigPath + "/locked"
	relabel := object{"metadata": object{"labels": object{"changed": "yes"}}}
	newerSummary := object{"status": object{"conditions": []metav1.Condition{{Type: "Ready", Status: "False", Reason: "Newer", LastTransitionTime: metav1.Now()}}}}
	for _, tt := range []struct {
		name    string
		patched string // the path of the controller's patch
		edited  string // the path of the concurrent change
		edit    object
		result  string // the node with an existing NodeConfig result
		deleted bool   // whether the KataConfig is being deleted
	}{
		{name: "add finalizer", patched: kataConfig, edited: kataConfig, edit: relabel},
		{name: "remove finalizer", patched: kataConfig, edited: kataConfig, edit: relabel, deleted: true},
		{name: "KataConfig status", patched: kataConfig + "/status", edited: kataConfig, edit: relabel},
		{name: "Node", patched: "/api/v1/nodes/locked", edited: "/api/v1/nodes/locked", edit: relabel},
		{name: "first summary", patched: nodeConfig + "/status", edited: nodeConfig + "/status", edit: newerSummary},
		{name: "superseded summary", patched: nodeConfig + "/status", edited: nodeConfig + "/status", edit: newerSummary, result: "locked"},
		{name: "summary of an old spec", patched: nodeConfig + "/status", edited: nodeConfig, edit: object{"spec": object{"suspend": true}}, result: "locked"},
		{name: "pruned result", patched: nodeConfig + "/status", edited: nodeConfig + "/status", edit: resultPatch("deleted", "new"), result: "deleted"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e := newTestEnv(t)
			e.createNode("locked", corev1.ConditionTrue, map[string]string{"locked": "yes"})
			e.createSource("locked", kata.DefaultKey)
			e.createKataConfig("locked", "locked", "locked")
			e.createNodeConfig("locked")
			if tt.result != "" {
				e.do(http.MethodPatch, nodeConfig+"/status", resultPatch(tt.result, "old"), nil)
			}
			if tt.deleted {
				e.do(http.MethodPatch, kataConfig, object{"metadata": object{"finalizers": []string{kataFinalizer}}}, nil)
				e.do(http.MethodDelete, kataConfig, nil, nil)
			}
			var raced, succeeded atomic.Bool
			e.intercept = func(req *http.Request, next http.RoundTripper) (*http.Response, error) {
				if req.Method != http.MethodPatch || req.URL.Path != tt.patched {
					return next.RoundTrip(req)
				}
				stale := !raced.Swap(true)
				if stale {
					if err := e.Do(req.Context(), e.Admin(), http.MethodPatch, tt.edited, tt.edit, nil); err != nil {
						t.Error(err)
					}
				}
				resp, err := next.RoundTrip(req)
				if err == nil && resp.StatusCode == http.StatusOK {
					if stale {
						t.Error("a stale patch was accepted")
					}
					succeeded.Store(true)
				}
				return resp, err
			}
			e.startManager()
			await.Until(t, "a retry succeeds", succeeded.Load)
		})
	}
}

// A cache that is missing objects must not cause a teardown or any other removal.
func TestReconcilers_staleCache(t *testing.T) {
	e := newTestEnv(t)
	e.createNode("stale", corev1.ConditionTrue, map[string]string{"stale": "yes"})
	e.createSource("stale", kata.DefaultKey)
	e.createKataConfig("stale", "stale", "stale")
	e.createNodeConfig("stale")
	e.do(http.MethodPatch, nodeConfigPath+"/stale/status", resultPatch("stale", ""), nil)
	m := e.startManager()
	e.awaitAssignment("stale", assigned("stale", "stale"))
	m.stop()

	live, err := client.NewWithWatch(e.Admin(), client.Options{Scheme: newScheme()})
	if err != nil {
		t.Fatal(err)
	}
	emptyLists := interceptor.NewClient(live, interceptor.Funcs{
		List: func(context.Context, client.WithWatch, client.ObjectList, ...client.ListOption) error { return nil },
	})
	now := time.Now()
	timing := Timing{Now: func() time.Time { return now }, AgentTimeout: 10 * time.Minute}
	key := client.ObjectKey{Name: "stale"}
	reconcileOnce := func(r reconcile.Reconciler) {
		t.Helper()
		if _, err := r.Reconcile(t.Context(), ctrl.Request{NamespacedName: key}); err != nil {
			t.Fatal(err)
		}
	}

	reconcileOnce(&NodeReconciler{Client: emptyLists, APIReader: live})
	if got := e.getNode("stale").assignment(); got != assigned("stale", "stale") {
		t.Errorf("the Node was released: %+v", got)
	}

	reconcileOnce(&NodeConfigReconciler{Client: emptyLists, APIReader: live, Timing: timing, throttles: map[string]statusThrottle{}})
	var nc v1alpha1.NodeConfig
	if e.do(http.MethodGet, nodeConfigPath+"/stale", nil, &nc); len(nc.Status.Nodes) != 1 {
		t.Error("the result of an existing Node was pruned")
	}

	e.do(http.MethodDelete, kataConfigPath+"/stale", nil, nil)
	r := &KataConfigReconciler{Client: emptyLists, APIReader: live, Timing: timing, Recorder: &events.FakeRecorder{}, NodesGauge: newKataNodesGauge()}
	for _, step := range []struct {
		after   time.Duration
		deleted bool
	}{{time.Hour, false}, {9 * time.Minute, false}, {time.Minute, true}} { // the timeout starts with the first reconcile
		now = now.Add(step.after)
		reconcileOnce(r)
		if err := live.Get(t.Context(), key, &v1alpha1.KataConfig{}); apierrors.IsNotFound(err) != step.deleted {
			t.Fatalf("after another %s: got %v, want deleted = %t", step.after, err, step.deleted)
		}
	}
}
