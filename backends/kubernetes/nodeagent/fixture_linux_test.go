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
	"github.com/tlspu/keel/test/support/kubetest"
)

// sentinel is an invalid NodeConfig. When edited, it runs without delay and last in its
// pass.
const sentinel = "zz-lastly"

// newDebugFixture returns a kubeFixture whose agent logs every run.
func newDebugFixture(t *testing.T, s *kubetest.Server) *kubeFixture {
	t.Helper()
	f := newKubeFixture(t, s)
	f.Env.Log = slog.New(slog.NewTextHandler(&f.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	f.settings.DefaultInterval = 10 * time.Hour
	f.apply(t, sentinel, body{"type": "setting", "params": body{"path": "relative"}})
	return f
}

// runs returns how often the agent ran a NodeConfig.
func (f *kubeFixture) runs(name string) int {
	n := 0
	for line := range strings.Lines(f.log.String()) {
		if strings.Contains(line, " target="+name+" handler=") && strings.Contains(line, " took=") {
			n++
		}
	}
	return n
}

// hasMetric reports whether /metrics has a line.
func (f *kubeFixture) hasMetric(t *testing.T, line string) bool {
	response := httptest.NewRecorder()
	f.agent.metrics.Handler(f.Env.Log).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	return strings.Contains(response.Body.String(), "\n"+line+"\n")
}

// pass waits until the agent has received the current NodeConfigs and has run what was
// due then.
func (f *kubeFixture) pass(t *testing.T) {
	t.Helper()
	before := f.runs(sentinel)
	value := fmt.Sprint(time.Now().UnixNano())
	f.do(t, http.MethodPatch, nodeConfigs+"/"+sentinel, body{"spec": body{"params": body{"value": value}}})
	f.until(t, "a pass", func() bool { return f.runs(sentinel) > before })
}

// after advances the agent's clock and waits for two passes, because deferred steps are
// reported after the sentinel.
func (f *kubeFixture) after(t *testing.T, d time.Duration) {
	t.Helper()
	f.ahead.Add(int64(d))
	f.pass(t)
	f.pass(t)
}

// cache returns the agent's view of the API server.
func (f *kubeFixture) cache() *kubesource.Cache {
	return f.agent.backend.source.(*kubesource.Source).Cache
}

// object creates or replaces a ConfigMap or Secret, such as "configmaps/app", for the
// duration of the test. It waits until the agent has it, if the agent watches it.
func (f *kubeFixture) object(t *testing.T, path string, content body) {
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
	if err := f.server.Do(t.Context(), f.server.Admin(), http.MethodGet, at, nil, nil); err != nil {
		method, at = http.MethodPost, all
		t.Cleanup(func() { f.remove(t, path) })
	}
	if err := f.server.Do(t.Context(), f.server.Admin(), method, at, object, &stored); err != nil {
		t.Fatal(err)
	}
	f.until(t, "the watch of "+path, func() bool {
		data, err := f.find(path)
		return err != nil || data == stored.Metadata.ResourceVersion
	})
}

// find returns the agent's version of a ConfigMap or Secret.
func (f *kubeFixture) find(path string) (version string, err error) {
	kind, name, _ := strings.Cut(path, "/")
	key := map[string]string{"configmaps": "ConfigMap", "secrets": "Secret"}[kind] + " default/" + name
	if f.agent == nil {
		return "", source.ErrNotSynced
	}
	data, err := f.cache().Data(key)
	if err != nil || data == nil {
		return "", err
	}
	return data.ResourceVersion, nil
}

// remove deletes a ConfigMap or Secret and waits until the agent knows.
func (f *kubeFixture) remove(t *testing.T, path string) {
	t.Helper()
	_ = f.server.Do(context.WithoutCancel(t.Context()), f.server.Admin(), http.MethodDelete, "/api/v1/namespaces/default/"+path, nil, nil)
	if t.Context().Err() == nil {
		f.until(t, "the end of "+path, func() bool { v, _ := f.find(path); return v == "" })
	}
}

// patchNode changes the Node and waits until the agent has it.
func (f *kubeFixture) patchNode(t *testing.T, subresource string, patch body) {
	t.Helper()
	before := f.cache().FactsVersion()
	f.do(t, http.MethodPatch, "/api/v1/nodes/"+f.node+subresource, patch)
	f.until(t, "the watch of the Node", func() bool { return f.cache().FactsVersion() > before })
}

// last returns the log line of a NodeConfig's last run.
func (f *kubeFixture) last(name string) (last string) {
	for line := range strings.Lines(f.log.String()) {
		if strings.Contains(line, " target="+name+" handler=") {
			last = line
		}
	}
	return last
}

// writeHostFile edits a file behind the agent's back.
func (f *kubeFixture) writeHostFile(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(f.Env.Root, name)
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
func (f *kubeFixture) account(t *testing.T) {
	t.Helper()
	f.grant(t, "clusterroles",
		body{"apiGroups": []string{"keel.tlspu.io"}, "resources": []string{"nodeconfigs"}, "verbs": readVerbs()},
		body{"apiGroups": []string{"keel.tlspu.io"}, "resources": []string{"nodeconfigs/status"}, "verbs": []string{"patch"}},
		body{"apiGroups": []string{""}, "resources": []string{"nodes", "namespaces"}, "verbs": readVerbs()},
		body{"apiGroups": []string{""}, "resources": []string{"events"}, "verbs": []string{"create", "patch"}})
	f.server.ServiceAccount(t, "default", f.node)
	f.settings.Kubeconfig = f.server.Kubeconfig(t, f.server.WithToken(f.server.NodeToken(t, "default", f.node, f.node)))
}

// grant grants permissions to the agent's ServiceAccount, in the cluster or a namespace.
func (f *kubeFixture) grant(t *testing.T, roles string, rules ...body) {
	t.Helper()
	const api = "/apis/rbac.authorization.k8s.io/v1/"
	kind := "Role"
	if roles == "clusterroles" {
		kind = "ClusterRole"
	}
	bindings := api + strings.TrimSuffix(roles, "s") + "bindings"
	t.Cleanup(func() {
		for _, path := range []string{api + roles, bindings, "/api/v1/namespaces/default/serviceaccounts"} {
			_ = f.server.Do(context.WithoutCancel(t.Context()), f.server.Admin(), http.MethodDelete, path+"/"+f.node, nil, nil)
		}
	})
	f.do(t, http.MethodPost, api+roles, body{"metadata": body{"name": f.node}, "rules": rules})
	f.do(t, http.MethodPost, bindings, body{
		"metadata": body{"name": f.node}, "roleRef": body{"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": f.node},
		"subjects": []body{{"kind": "ServiceAccount", "namespace": "default", "name": f.node}},
	})
}
