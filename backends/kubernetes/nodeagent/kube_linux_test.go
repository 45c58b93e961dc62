package nodeagent

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/report"
	filehandler "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/await"
	"github.com/tlspu/keel/test/kubetest"
	"github.com/tlspu/keel/test/nodetest"
)

type body = map[string]any

const nodeConfigs = "/apis/keel.tlspu.io/v1alpha1/nodeconfigs"

// A kubeFixture is a host with a Node on a real API server, and an agent.
type kubeFixture struct {
	*nodetest.Fixture
	server   *kubetest.Server
	node     string
	settings settings
	ahead    atomic.Int64 // of the agent's clock, in nanoseconds
	log      syncedBuffer
	agent    *agent
	stop     func() error
}

type syncedBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

func (b *syncedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *syncedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// newKubeFixture creates a Node for the test on a server with the CRDs.
func newKubeFixture(t *testing.T, s *kubetest.Server) *kubeFixture {
	t.Helper()
	s.InstallCRDs(t, "../../../deploy/kubernetes/crd")
	w := &kubeFixture{Fixture: nodetest.NewFixture(t), server: s, node: strings.ToLower(strings.NewReplacer("/", "-", "_", "-").Replace(t.Name()))}
	s.Node(t, corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: w.node, Labels: map[string]string{"role": "web"}},
		Status:     corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{KubeletVersion: "v1.37.2"}},
	})
	w.settings = *Command().Settings().(*settings)
	w.settings.StabilityWindow = 0
	w.settings.HostRoot, w.settings.NodeName = w.Env.Root, w.node
	w.settings.Kubeconfig = s.Kubeconfig(t, s.Admin())
	w.settings.SourceNamespaces = []string{"default"}
	w.settings.MetricsAddr, w.settings.HealthAddr = "127.0.0.1:0", "127.0.0.1:0"
	w.Env.Now = func() time.Time { return time.Now().Add(time.Duration(w.ahead.Load())) }
	w.Env.UID = os.Geteuid()
	w.Env.Log = slog.New(slog.NewTextHandler(&w.log, nil))
	return w
}

// start runs the agent until the test ends or end is called.
func (w *kubeFixture) start(t *testing.T) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	a, err := newAgent(ctx, w.Env, w.settings)
	if err != nil {
		t.Fatal(err)
	}
	w.agent = a
	exited := make(chan error, 1)
	go func() {
		err := a.run(ctx)
		exited <- errors.Join(err, a.close(ctx))
	}()
	w.stop = sync.OnceValue(func() error {
		stop()
		return <-exited
	})
	t.Cleanup(func() {
		if err := w.stop(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Log(w.log.String())
		}
	})
}

func (w *kubeFixture) do(t *testing.T, method, path string, content any) {
	t.Helper()
	if err := w.server.Do(t.Context(), w.server.Admin(), method, path, content, nil); err != nil {
		t.Fatal(err)
	}
}

// apply creates a NodeConfig for the duration of the test.
func (w *kubeFixture) apply(t *testing.T, name string, spec body) {
	t.Helper()
	w.do(t, http.MethodPost, nodeConfigs, body{
		"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": body{"name": name}, "spec": spec,
	})
	t.Cleanup(func() {
		_ = w.server.Do(context.WithoutCancel(t.Context()), w.server.Admin(), http.MethodDelete, nodeConfigs+"/"+name, nil, nil)
	})
}

// status returns this node's status of a NodeConfig.
func (w *kubeFixture) status(t *testing.T, name string) (v1alpha1.NodeStatus, bool) {
	t.Helper()
	var nc struct{ Status v1alpha1.NodeConfigStatus } // the spec may be of another version
	if err := w.server.Do(t.Context(), w.server.Admin(), http.MethodGet, nodeConfigs+"/"+name, nil, &nc); err != nil {
		t.Fatal(err)
	}
	s, ok := nc.Status.Nodes[w.node]
	return s, ok
}

// until waits for a condition.
func (w *kubeFixture) until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	await.Until(t, what, ok)
}

func (w *kubeFixture) content(name string) string {
	data, _ := os.ReadFile(w.Env.Root + "/etc/" + name)
	return string(data)
}

func TestCluster_keepsANode(t *testing.T) {
	w := newKubeFixture(t, kubetest.Shared(t))
	w.start(t)
	w.apply(t, "motd", body{"type": "setting", "interval": "10s", "params": body{"path": "/etc/motd", "value": "role {{ .Node.Labels.role }}"}})
	w.until(t, "the file", func() bool { return w.content("motd") == "role web" })
	w.until(t, "the status", func() bool {
		s, ok := w.status(t, "motd")
		return ok && s.LastResult == v1alpha1.Success && s.Changed && s.ObservedGeneration == 1 && s.Message == "configuration applied; first run: /etc/motd (value)"
	})
	w.do(t, http.MethodPatch, nodeConfigs+"/motd", body{"spec": body{"params": body{"value": "two"}}})
	w.until(t, "the edit", func() bool { return w.content("motd") == "two" })
	w.until(t, "its status", func() bool {
		s, _ := w.status(t, "motd")
		return s.ObservedGeneration == 2 && s.Changed
	})
	if err := w.agent.health.Ready(); err != nil {
		t.Errorf("not ready: %v", err)
	}
	if strings.Contains(w.log.String(), "level=ERROR") {
		t.Errorf("it complains without a reason:\n%s", w.log.String())
	}
	refused := func(what string) func() bool {
		return func() bool {
			s, _ := w.status(t, "younger")
			return strings.Contains(s.Message, what)
		}
	}
	w.apply(t, "younger", body{"type": "setting", "params": body{"path": "/etc/motd", "value": "three"}})
	w.until(t, "the conflict", refused("belongs to the older NodeConfig motd"))
	w.do(t, http.MethodPatch, nodeConfigs+"/motd", body{"spec": body{"type": "unknown"}})
	w.until(t, "the conflict with an invalid owner", refused("belongs to the older NodeConfig motd: that one is invalid"))
	if got := w.content("motd"); got != "two" {
		t.Errorf("a younger NodeConfig took over: %q", got)
	}
}

// kubectl apply of a directory creates the NodeConfig that purges a directory, and then the
// one for a file that is there.
func TestCluster_purge(t *testing.T) {
	w := newKubeFixture(t, kubetest.Shared(t))
	w.Env.Handlers.Register("directory", filehandler.NewDirectory(
		func(_ context.Context, _ handler.Request, files []string) ([]string, error) { return files, nil }))
	jobs := filepath.Join(w.Env.Root, "etc/jobs")
	if err := errors.Join(os.MkdirAll(jobs, 0o755), os.WriteFile(jobs+"/a", []byte("one"), 0o644), os.WriteFile(jobs+"/old", nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	before, err := os.Stat(jobs + "/a")
	if err != nil {
		t.Fatal(err)
	}
	w.start(t)
	w.apply(t, "jobs", body{"type": "directory", "interval": "10s", "params": body{"path": "/etc/jobs", "purge": "true"}})
	w.until(t, "the wait", func() bool { return strings.Contains(w.log.String(), "run deferred") })
	w.apply(t, "job", body{"type": "setting", "interval": "10s", "params": body{"path": "/etc/jobs/a", "value": "one"}})
	w.until(t, "the status of the file", func() bool { _, ok := w.status(t, "job"); return ok })
	w.ahead.Add(int64(time.Minute))
	w.until(t, "the purge", func() bool { _, err := os.Stat(jobs + "/old"); return errors.Is(err, os.ErrNotExist) })
	if after, err := os.Stat(jobs + "/a"); err != nil || !os.SameFile(before, after) {
		t.Errorf("the managed file is another one, %v", err)
	}
}

func TestCluster_watchesReferencedData(t *testing.T) {
	w := newDebugFixture(t, kubetest.Shared(t))
	name := w.node
	w.apply(t, name, body{
		"type": "setting", "interval": "1h", "params": body{"path": "/etc/db", "value": "{{ .ConfigMaps.c.host }}:{{ .Secrets.s.password }}"},
		"configMaps": []any{body{"namespace": "default", "name": name, "as": "c"}}, "secrets": []any{body{"namespace": "default", "name": name, "as": "s"}},
	})
	w.start(t)
	w.until(t, "what is missing", func() bool {
		s, _ := w.status(t, name)
		return s.LastResult == v1alpha1.Error && strings.Contains(s.Message, "ConfigMap default/"+name+" not found")
	})
	w.object(t, "configmaps/"+name, body{"data": body{"host": "db-1"}})
	w.object(t, "secrets/"+name, body{"stringData": body{"password": "hunter2"}})
	w.until(t, "what appeared", func() bool { return w.content("db") == "db-1:hunter2" })
	w.until(t, "success", func() bool { s, _ := w.status(t, name); return s.LastResult == v1alpha1.Success })
	w.object(t, "configmaps/"+name, body{"data": body{"host": "db-2"}})
	w.pass(t)
	w.after(t, maxSpread) // a change for all nodes is spread
	w.until(t, "the change", func() bool { return w.content("db") == "db-2:hunter2" })
	if strings.Contains(w.log.String(), "hunter2") {
		t.Error("the log shows the Secret")
	}
}

// A NodeConfig that never applied to this node has no status from it.
func TestCluster_excludedNodesAreSilent(t *testing.T) {
	w := newKubeFixture(t, kubetest.Shared(t))
	w.start(t)
	spec := body{"type": "setting", "interval": "10s", "nodeSelector": body{"matchLabels": body{"role": "db"}}, "params": body{"path": "/etc/db", "value": "x"}}
	w.apply(t, w.node, spec)
	spec["nodeSelector"], spec["params"] = nil, body{"path": "/etc/all", "value": "x"}
	w.apply(t, w.node+"-all", spec)
	w.until(t, "the other one", func() bool { _, ok := w.status(t, w.node+"-all"); return ok })
	if s, ok := w.status(t, w.node); ok || w.content("db") != "" {
		t.Errorf("status %+v, file %q", s, w.content("db"))
	}
	w.do(t, http.MethodPatch, "/api/v1/nodes/"+w.node, body{"metadata": body{"labels": body{"role": "db"}}})
	w.until(t, "it is for this node", func() bool { s, _ := w.status(t, w.node); return s.Changed })
	w.do(t, http.MethodPatch, "/api/v1/nodes/"+w.node, body{"metadata": body{"labels": body{"role": "web"}}})
	w.until(t, "it is no more", func() bool {
		s, _ := w.status(t, w.node)
		return s.Message == nodeconfig.Excluded+"; orphaned: /etc/db"
	})
	if w.content("db") != "x" {
		t.Error("what it did was undone")
	}
}

// With the token of one node, the agent refuses to run for another: it would apply the wrong
// NodeConfigs here.
func TestCluster_refusesTheNameOfAnotherNode(t *testing.T) {
	w := newKubeFixture(t, kubetest.Shared(t))
	w.account(t)
	w.settings.NodeName = "another"
	_, err := newAgent(t.Context(), w.Env, w.settings)
	exit := (*report.ExitError)(nil)
	if !errors.As(err, &exit) || exit.Code != report.ExitInvalid || !strings.Contains(err.Error(), "bound to "+w.node) {
		t.Errorf("error %v, want the exit code %d", err, report.ExitInvalid)
	}
	if files, err := os.ReadDir(w.Env.Root); err != nil || len(files) > 0 {
		t.Errorf("the machine was touched: %v, %v", files, err)
	}
}
