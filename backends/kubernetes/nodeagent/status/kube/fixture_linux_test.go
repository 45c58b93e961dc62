package kube

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

const (
	deployed   = "../../../../../deploy/kubernetes"
	nodeStates = "/apis/keel.tlspu.io/v1alpha1/nodestates"
)

// applied runs once: all tests share the server.
var applied sync.Once

// deploy applies the manifests for agents and waits until the policy is active.
func deploy(t *testing.T, s *kubetest.Server) {
	t.Helper()
	applied.Do(func() { apply(t, s) })
}

func apply(t *testing.T, s *kubetest.Server) {
	t.Helper()
	s.Kubectl(t, "", "apply", "-f", deployed+"/namespace.yaml")
	s.Kubectl(t, "", "apply", "-k", deployed)
	config(t, s, "policy-works")
	token := s.NodeToken(t, "keel-system", "keel-node-agent", "no-node")
	await.Until(t, "the policy works", func() bool {
		err := s.Do(t.Context(), s.WithToken(token), http.MethodPatch, nodeConfigs+"/policy-works/status?dryRun=All",
			body{"status": body{"observedGeneration": 2}}, nil)
		return err != nil && strings.Contains(err.Error(), "is newer than the NodeConfig")
	})
}

// config creates a NodeConfig for the duration of t and returns its UID.
func config(t *testing.T, s *kubetest.Server, name string) types.UID {
	t.Helper()
	var made v1alpha1.NodeConfig
	content := body{"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": body{"name": name}, "spec": body{"type": "file"}}
	if err := s.Do(t.Context(), s.Admin(), http.MethodPost, nodeConfigs, content, &made); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = s.Do(context.WithoutCancel(t.Context()), s.Admin(), http.MethodDelete, nodeConfigs+"/"+name, nil, nil)
	})
	return made.UID
}

// configOf reads a NodeConfig.
func configOf(t *testing.T, s *kubetest.Server, name string) (c v1alpha1.NodeConfig) {
	t.Helper()
	if err := s.Do(t.Context(), s.Admin(), http.MethodGet, nodeConfigs+"/"+name, nil, &c); err != nil {
		t.Fatal(err)
	}
	return c
}

// stateOf reads a NodeState, or returns nil.
func stateOf(t *testing.T, s *kubetest.Server, name string) *v1alpha1.NodeState {
	t.Helper()
	state := new(v1alpha1.NodeState)
	switch err := s.Do(t.Context(), s.Admin(), http.MethodGet, nodeStates+"/"+name, nil, state); {
	case err != nil && strings.Contains(err.Error(), "not found"):
		return nil
	case err != nil:
		t.Fatal(err)
	}
	return state
}

// An agent is a Store with the permissions of an agent, and its watch.
type agent struct {
	*Store
	watch  *kubesource.Cache
	log    kubetest.Log
	access *rest.Config
	name   string                         // of its client, in the audit log
	stale  map[string]kubesource.Metadata // frozen metadata
	mu     sync.Mutex
	events []string
}

// laggingCache serves the agent's frozen metadata.
type laggingCache struct {
	*kubesource.Cache
	agent *agent
}

func (c laggingCache) Metadata(name string) (kubesource.Metadata, bool) { return c.agent.known(name) }

func (a *agent) known(name string) (kubesource.Metadata, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if k, ok := a.stale[name]; ok {
		return k, true
	}
	return a.watch.Metadata(name)
}

// freeze makes the watch show the current state of a NodeConfig until it is thawed.
func (a *agent) freeze(t *testing.T, name string) {
	t.Helper()
	await.Until(t, "it is known", func() bool { _, ok := a.watch.Metadata(name); return ok })
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stale[name], _ = a.watch.Metadata(name)
}

func (a *agent) thaw(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.stale, name)
}

// agentOn runs an agent on an existing node until the test ends or stop is called.
func agentOn(t *testing.T, s *kubetest.Server, access *rest.Config, node string, mode Mode) (a *agent, stop func()) {
	t.Helper()
	a = &agent{access: access, name: fmt.Sprintf("%s/%s/%d", t.Name(), node, time.Now().UnixNano()), stale: map[string]kubesource.Metadata{}}
	client, err := kubesource.Connect(s.Kubeconfig(t, access), node, a.name, a.log.Logger())
	if err != nil {
		t.Fatal(err)
	}
	a.watch = kubesource.NewCache(kubesource.Options{Client: client, Node: node, Log: a.log.Logger()})
	a.Store = NewStore(Options{
		Mode: mode, Client: client, Node: node, Log: a.log.Logger(), Cache: laggingCache{a.watch, a}, OnWrite: func(kubeclient.Outcome) {},
		Event: func(name string, _ types.UID, kind, reason, message string) {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.events = append(a.events, strings.Join([]string{name, kind, reason, message}, " "))
		},
	})
	ctx, end := context.WithCancel(t.Context())
	a.watch.Start(ctx)
	var running sync.WaitGroup
	running.Go(func() { a.Run(ctx) })
	stop = func() {
		end()
		running.Wait()
		a.watch.Wait()
	}
	t.Cleanup(stop)
	return a, stop
}

// deployedAgent returns an agent with the permissions in deploy/kubernetes, on a new
// node.
func deployedAgent(t *testing.T, s *kubetest.Server, name string, mode Mode) *agent {
	t.Helper()
	s.Node(t, node(name))
	a, _ := agentOn(t, s, s.WithToken(s.NodeToken(t, "keel-system", "keel-node-agent", name)), name, mode)
	return a
}

// send reports the status of a NodeConfig that the watch shows, and waits until the
// server has it.
func (a *agent) send(t *testing.T, name string, st v1alpha1.NodeStatus) {
	t.Helper()
	a.enqueue(t, name, st)
	if err := a.Flush(deadline(t, time.Minute)); err != nil {
		t.Fatalf("%v\n%s", err, a.log.Drain())
	}
}

func (a *agent) enqueue(t *testing.T, name string, st v1alpha1.NodeStatus) {
	t.Helper()
	var k kubesource.Metadata
	await.Until(t, "it is known", func() (ok bool) { k, ok = a.known(name); return ok })
	a.Enqueue(name, k.UID, st)
}

// writes lists the agent's writes since from.
func (a *agent) writes(t *testing.T, s *kubetest.Server, from time.Time) (list []string) {
	t.Helper()
	for _, r := range s.Requests(t, from) {
		if r.UserAgent == a.name && r.Writes() {
			list = append(list, fmt.Sprintf("%s %s %s %d", r.Verb, strings.TrimSuffix(r.Resource+"/"+r.Subresource, "/"), r.Name, r.Code))
		}
	}
	return list
}

func (a *agent) wrote(t *testing.T, s *kubetest.Server, from time.Time, want ...string) {
	t.Helper()
	var got []string
	await.Until(t, strings.Join(want, ", "), func() bool {
		got = a.writes(t, s, from)
		return len(got) >= len(want)
	})
	if !slices.Equal(got, want) {
		t.Errorf("wrote:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

const nodeConfigs = "/apis/keel.tlspu.io/v1alpha1/nodeconfigs"

func server(t *testing.T) *kubetest.Server {
	t.Helper()
	s := kubetest.Shared(t)
	s.InstallCRDs(t, "../../../../../deploy/kubernetes/crd")
	return s
}

func node(name string) corev1.Node {
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"role": "web"}},
		Status:     corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{KubeletVersion: "v1.37.2", Architecture: "amd64"}},
	}
}

// do sends a request as administrator.
func do(t *testing.T, s *kubetest.Server, method, path string, content any) {
	t.Helper()
	if err := s.Do(t.Context(), s.Admin(), method, path, content, nil); err != nil {
		t.Fatal(err)
	}
}

// started watches a real server as node n1.
func started(t *testing.T, s *kubetest.Server) *watcher {
	t.Helper()
	log := new(kubetest.Log)
	client, err := kubesource.Connect(s.Kubeconfig(t, s.Admin()), "n1", "keel-test/"+t.Name(), log.Logger())
	if err != nil {
		t.Fatal(err)
	}
	return startWatcher(t, client, "n1", log)
}
