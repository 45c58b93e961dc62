package nodeagent

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/test/kubetest"
)

// sentinel is an invalid NodeConfig. When edited, it runs without delay and last in its
// pass.
const sentinel = "zz-lastly"

// newDebugFixture returns a kubeFixture whose agent logs every run.
func newDebugFixture(t *testing.T, s *kubetest.Server) *kubeFixture {
	t.Helper()
	w := newKubeFixture(t, s)
	w.Env.Log = slog.New(slog.NewTextHandler(&w.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	w.settings.DefaultInterval = 10 * time.Hour
	w.apply(t, sentinel, body{"type": "setting", "params": body{"path": "relative"}})
	return w
}

// runs returns how often the agent ran a NodeConfig.
func (w *kubeFixture) runs(name string) int {
	n := 0
	for line := range strings.Lines(w.log.String()) {
		if strings.Contains(line, " target="+name+" handler=") && strings.Contains(line, " took=") {
			n++
		}
	}
	return n
}

// hasMetric reports whether /metrics has a line.
func (w *kubeFixture) hasMetric(t *testing.T, line string) bool {
	response := httptest.NewRecorder()
	w.agent.metrics.Handler(w.Env.Log).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	return strings.Contains(response.Body.String(), "\n"+line+"\n")
}

// pass waits until the agent has received the current NodeConfigs and has run what was
// due then.
func (w *kubeFixture) pass(t *testing.T) {
	t.Helper()
	before := w.runs(sentinel)
	value := fmt.Sprint(time.Now().UnixNano())
	w.do(t, http.MethodPatch, nodeConfigs+"/"+sentinel, body{"spec": body{"params": body{"value": value}}})
	w.until(t, "a pass", func() bool { return w.runs(sentinel) > before })
}

// after advances the agent's clock and waits for two passes, because deferred steps are
// reported after the sentinel.
func (w *kubeFixture) after(t *testing.T, d time.Duration) {
	t.Helper()
	w.ahead.Add(int64(d))
	w.pass(t)
	w.pass(t)
}

// cache returns the agent's view of the API server.
func (w *kubeFixture) cache() *kubesource.Cache {
	return w.agent.backend.source.(*kubesource.Source).Cache
}

// object creates or replaces a ConfigMap or Secret, such as "configmaps/app", for the
// duration of the test. It waits until the agent has it, if the agent watches it.
func (w *kubeFixture) object(t *testing.T, path string, content body) {
	t.Helper()
	kind, name, _ := strings.Cut(path, "/")
	all := "/api/v1/namespaces/default/" + kind
	object := body{"metadata": body{"name": name}}
	for key, value := range content {
		object[key] = value
	}
	var stored struct {
		Metadata struct{ ResourceVersion string }
	}
	method, at := http.MethodPatch, all+"/"+name
	if err := w.server.Do(t.Context(), w.server.Admin(), http.MethodGet, at, nil, nil); err != nil {
		method, at = http.MethodPost, all
		t.Cleanup(func() { w.remove(t, path) })
	}
	if err := w.server.Do(t.Context(), w.server.Admin(), method, at, object, &stored); err != nil {
		t.Fatal(err)
	}
	w.until(t, "the watch of "+path, func() bool {
		data, err := w.find(path)
		return err != nil || data == stored.Metadata.ResourceVersion
	})
}

// find returns the agent's version of a ConfigMap or Secret.
func (w *kubeFixture) find(path string) (version string, err error) {
	kind, name, _ := strings.Cut(path, "/")
	key := map[string]string{"configmaps": "ConfigMap", "secrets": "Secret"}[kind] + " default/" + name
	if w.agent == nil {
		return "", source.ErrNotSynced
	}
	data, err := w.cache().Data(key)
	if err != nil || data == nil {
		return "", err
	}
	return data.ResourceVersion, nil
}

// remove deletes a ConfigMap or Secret and waits until the agent knows.
func (w *kubeFixture) remove(t *testing.T, path string) {
	t.Helper()
	_ = w.server.Do(context.WithoutCancel(t.Context()), w.server.Admin(), http.MethodDelete, "/api/v1/namespaces/default/"+path, nil, nil)
	if t.Context().Err() == nil {
		w.until(t, "the end of "+path, func() bool { v, _ := w.find(path); return v == "" })
	}
}

// patchNode changes the Node and waits until the agent has it.
func (w *kubeFixture) patchNode(t *testing.T, subresource string, patch body) {
	t.Helper()
	before := w.cache().FactsVersion()
	w.do(t, http.MethodPatch, "/api/v1/nodes/"+w.node+subresource, patch)
	w.until(t, "the watch of the Node", func() bool { return w.cache().FactsVersion() > before })
}

// last returns the log line of a NodeConfig's last run.
func (w *kubeFixture) last(name string) (last string) {
	for line := range strings.Lines(w.log.String()) {
		if strings.Contains(line, " target="+name+" handler=") {
			last = line
		}
	}
	return last
}

// writeHostFile edits a file behind the agent's back.
func (w *kubeFixture) writeHostFile(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(w.Env.Root, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// readVerbs lists the verbs that an agent needs for everything it reads.
func readVerbs() []string { return []string{"get", "list", "watch"} }

// account runs the agent with its own ServiceAccount, which has all permissions of an
// agent except reading ConfigMaps and Secrets.
func (w *kubeFixture) account(t *testing.T) {
	t.Helper()
	w.grant(t, "clusterroles",
		body{"apiGroups": []string{"keel.tlspu.io"}, "resources": []string{"nodeconfigs"}, "verbs": readVerbs()},
		body{"apiGroups": []string{"keel.tlspu.io"}, "resources": []string{"nodeconfigs/status"}, "verbs": []string{"patch"}},
		body{"apiGroups": []string{""}, "resources": []string{"nodes", "namespaces"}, "verbs": readVerbs()},
		body{"apiGroups": []string{""}, "resources": []string{"events"}, "verbs": []string{"create", "patch"}})
	w.server.ServiceAccount(t, "default", w.node)
	w.settings.Kubeconfig = w.server.Kubeconfig(t, w.server.WithToken(w.server.NodeToken(t, "default", w.node, w.node)))
}

// grant grants permissions to the agent's ServiceAccount, in the cluster or a namespace.
func (w *kubeFixture) grant(t *testing.T, roles string, rules ...body) {
	t.Helper()
	const api = "/apis/rbac.authorization.k8s.io/v1/"
	kind := "Role"
	if roles == "clusterroles" {
		kind = "ClusterRole"
	}
	bindings := api + strings.TrimSuffix(roles, "s") + "bindings"
	t.Cleanup(func() {
		for _, path := range []string{api + roles, bindings, "/api/v1/namespaces/default/serviceaccounts"} {
			_ = w.server.Do(context.WithoutCancel(t.Context()), w.server.Admin(), http.MethodDelete, path+"/"+w.node, nil, nil)
		}
	})
	w.do(t, http.MethodPost, api+roles, body{"metadata": body{"name": w.node}, "rules": rules})
	w.do(t, http.MethodPost, bindings, body{
		"metadata": body{"name": w.node}, "roleRef": body{"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": w.node},
		"subjects": []body{{"kind": "ServiceAccount", "namespace": "default", "name": w.node}},
	})
}
