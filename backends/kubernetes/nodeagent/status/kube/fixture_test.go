package kube

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/test/kubetest"
)

// metadata returns the response to a patch of a NodeConfig.
func metadata(uid types.UID, rv string) kubetest.Response {
	return kubetest.Response{Code: 200, Body: fmt.Sprintf(`{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{"name":"x","uid":%q,"resourceVersion":%q}}`, uid, rv)}
}

// A fixture is a Store with everything it needs.
type fixture struct {
	*Store
	cache  fakeCache
	api    *kubetest.Fake
	log    kubetest.Log
	events []string
	wrote  map[kubeclient.Outcome]int
}

// newFixture runs a Store for node n1 against a fake server.
func newFixture(t *testing.T, mode Mode, respond func(string) kubetest.Response) *fixture {
	d := &fixture{wrote: map[kubeclient.Outcome]int{}}
	d.api = kubetest.NewFake(respond)
	d.api.Ready = true
	d.Store = NewStore(Options{
		Mode: mode, Client: fakeClient(t, d.api, "", &d.log), Node: "n1", Log: d.log.Logger(), Cache: &d.cache,
		Event: func(name string, uid types.UID, kind, reason, _ string) {
			d.events = append(d.events, fmt.Sprint(name, " ", uid, " ", kind, " ", reason))
		},
		OnWrite: func(o kubeclient.Outcome) { d.wrote[o]++ },
	})
	d.backoff.Jitter = 0
	d.node("node-1")
	step := d.sendEntry
	if mode == ModeNode {
		step = d.sendState
	}
	kubetest.Run(t, func(ctx context.Context) { d.run(ctx, step) })
	return d
}

// fakeClient is the client of a node whose requests go to transport.
func fakeClient(t *testing.T, transport http.RoundTripper, node string, log *kubetest.Log) *kubeclient.Client {
	t.Helper()
	c, err := kubeclient.New(&rest.Config{Host: "https://server", Transport: transport}, "", kubeclient.Options{Name: node, Scheme: kubesource.Scheme(), Rate: -1, Log: log.Logger()})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// after advances the clock and returns the requests in that time.
func (d *fixture) after(t time.Duration) []string {
	synctest.Wait()
	<-time.After(t)
	synctest.Wait()
	return d.api.Requests()
}

// statusOf returns a status with that message and generation.
func statusOf(message string, generation int64) v1alpha1.NodeStatus {
	return v1alpha1.NodeStatus{
		LastRunTime: metav1.Time{Time: time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)},
		LastResult:  v1alpha1.Success, Message: message, ObservedGeneration: generation,
	}
}

// entryOf returns that status as it is sent.
func entryOf(message string, generation int64) string {
	return fmt.Sprintf(`{"lastRunTime":"2026-10-15T12:00:00Z","lastResult":"success","changed":false,"restartPending":false,"message":%q,"observedGeneration":%d,"triggerDigest":""}`, message, generation)
}

// deadline returns a context with a timeout.
func deadline(t *testing.T, d time.Duration) context.Context {
	ctx, stop := context.WithTimeout(t.Context(), d)
	t.Cleanup(stop)
	return ctx
}

// synced reports whether the NodeState was read.
func (r *Store) synced() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.synced
}

// fakeCache is a synced Cache whose content the test sets.
type fakeCache struct {
	configs sync.Map
	node    atomic.Value
}

func (c *fakeCache) Metadata(name string) (kubesource.Metadata, bool) {
	v, _ := c.configs.Load(name)
	m, ok := v.(kubesource.Metadata)
	return m, ok
}

func (c *fakeCache) Absent(name string) bool { _, ok := c.configs.Load(name); return !ok }
func (c *fakeCache) NodeUID() types.UID      { return c.node.Load().(types.UID) }
func (c *fakeCache) Err() error              { return nil }

func (d *fixture) setMetadata(name string, m kubesource.Metadata) { d.cache.configs.Store(name, m) }
func (d *fixture) node(uid types.UID)                             { d.cache.node.Store(uid) }

func (d *fixture) forget(name string) {
	d.cache.configs.Delete(name)
	d.Prune(nil)
}
