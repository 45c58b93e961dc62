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
	"github.com/tlspu/keel/test/support/kubetest"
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
	f := &fixture{wrote: map[kubeclient.Outcome]int{}}
	f.api = kubetest.NewFake(respond)
	f.api.Ready = true
	f.Store = NewStore(Options{
		Mode: mode, Client: fakeClient(t, f.api, "", &f.log), Node: "n1", Log: f.log.Logger(), Cache: &f.cache,
		Event: func(name string, uid types.UID, kind, reason, _ string) {
			f.events = append(f.events, fmt.Sprint(name, " ", uid, " ", kind, " ", reason))
		},
		OnWrite: func(o kubeclient.Outcome) { f.wrote[o]++ },
	})
	f.backoff.Jitter = 0
	f.node("node-1")
	step := f.sendEntry
	if mode == ModeNode {
		step = f.sendState
	}
	kubetest.Run(t, func(ctx context.Context) { f.run(ctx, step) })
	return f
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
func (f *fixture) after(t time.Duration) []string {
	synctest.Wait()
	<-time.After(t)
	synctest.Wait()
	return f.api.Requests()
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
func (st *Store) synced() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.state.synced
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

func (f *fixture) setMetadata(name string, m kubesource.Metadata) { f.cache.configs.Store(name, m) }
func (f *fixture) node(uid types.UID)                             { f.cache.node.Store(uid) }

func (f *fixture) forget(name string) {
	f.cache.configs.Delete(name)
	f.Prune(nil)
}
