package kube

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

type body = map[string]any

const nodeConfigs = "/apis/keel.tlspu.io/v1alpha1/nodeconfigs"

// started returns a running Cache.
func started(t *testing.T, s *kubetest.Server, access *rest.Config, o Options) *Cache {
	t.Helper()
	var err error
	o.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	if o.Client, err = Connect(s.Kubeconfig(t, access), o.Node, "keel-test/"+t.Name(), o.Log); err != nil {
		t.Fatal(err)
	}
	c := NewCache(o)
	ctx, stop := context.WithCancel(t.Context())
	t.Cleanup(func() { stop(); c.Wait() })
	c.Start(ctx)
	return c
}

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

func TestCluster_facts(t *testing.T) {
	s := server(t)
	c := started(t, s, s.Admin(), Options{Node: "facts-1"})
	await.Until(t, "no such Node", func() bool {
		err := c.SetFacts(new(facts.Facts))
		return err != nil && strings.Contains(err.Error(), "no Node facts-1 in the cluster: check --node-name")
	})
	s.Node(t, node("facts-1"))
	var f facts.Facts
	await.Until(t, "facts", func() bool { return c.SetFacts(&f) == nil })
	first := c.NodeUID()
	if f.Node.Labels["role"] != "web" || f.Cluster.ID == "" || !strings.Contains(s.Kubectl(t, "", "version"), "Server Version: "+f.Cluster.Version+"\n") || f.Cluster.Server != s.URL || f.Cluster.Platform == "" || first == "" {
		t.Errorf("facts %+v", f)
	}

	edition := c.FactsVersion()
	do(t, s, http.MethodPatch, "/api/v1/nodes/facts-1", body{"metadata": body{"labels": body{"role": "db"}}})
	await.Until(t, "another label", func() bool {
		return c.FactsVersion() != edition && c.SetFacts(&f) == nil && f.Node.Labels["role"] == "db"
	})

	// The facts of a deleted Node stay known, but do not apply to its successor.
	do(t, s, http.MethodDelete, "/api/v1/nodes/facts-1", nil)
	await.Until(t, "the Node is gone", func() bool { return c.NodeUID() == "" })
	if err := c.Err(); err == nil || !strings.Contains(err.Error(), "no Node facts-1") {
		t.Errorf("error %v", err)
	}
	if err := c.SetFacts(&f); err != nil || f.Node.Labels["role"] != "db" {
		t.Errorf("without a Node: %v, %+v", err, f.Node)
	}
	s.Node(t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "facts-1"}})
	await.Until(t, "the successor", func() bool { return c.NodeUID() != "" })
	err := c.SetFacts(&f)
	_, hasLabel := f.Node.Labels["role"]
	if _, missing := f.Lookup("Node.KubeletVersion"); err != nil || hasLabel || c.NodeUID() == first || missing == nil || !strings.Contains(missing.Error(), "not reported") {
		t.Errorf("the successor: %v, %v, %+v", err, missing, f.Node)
	}
}

func TestCluster_nodeConfigs(t *testing.T) {
	s := server(t)
	make := func(name, content string) {
		do(t, s, http.MethodPost, nodeConfigs, body{"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig",
			"metadata": body{"name": name}, "spec": body{"type": "file", "params": body{"path": "/etc/motd", "content": content}}})
		t.Cleanup(func() {
			_ = s.Do(context.WithoutCancel(t.Context()), s.Admin(), http.MethodDelete, nodeConfigs+"/"+name, nil, nil)
		})
	}
	make("watched", "one\n")
	c := started(t, s, s.Admin(), Options{Node: "n1"})
	var changes []NodeConfig
	take := func() bool {
		var deleted []string
		changes, deleted, _ = c.Drain()
		return len(changes)+len(deleted) > 0
	}
	await.Until(t, "the first list", take)
	if len(changes) != 1 || changes[0].Name != "watched" || changes[0].Document.Err != nil || changes[0].Document.NodeConfig.Spec.Params["content"] != "one\n" || changes[0].Document.NodeConfig.CreationTimestamp.IsZero() {
		t.Fatalf("changes %+v", changes)
	}
	// Entries of this node and of others are known, and are not a change.
	do(t, s, http.MethodPatch, nodeConfigs+"/watched/status", body{"status": body{"observedGeneration": 1, "nodes": body{
		"n1": body{"lastRunTime": "2026-10-15T12:00:00Z", "lastResult": "error", "message": "m"},
		"n2": body{"lastRunTime": "2026-10-15T12:00:00Z", "lastResult": "success"},
	}}})
	await.Until(t, "the status", func() bool {
		k, _ := c.Metadata("watched")
		return k.Status != nil && k.Status.Message == "m" && k.Observed == 1 && k.Size > 100
	})
	if take() {
		t.Errorf("a status counts as a change: %+v", changes)
	}
	do(t, s, http.MethodPatch, nodeConfigs+"/watched", body{"spec": body{"suspend": true}})
	await.Until(t, "the edit", take)
	if len(changes) != 1 || !changes[0].Document.NodeConfig.Spec.Suspend || changes[0].Generation != 2 || changes[0].Status == nil {
		t.Errorf("changes %+v", changes)
	}
	do(t, s, http.MethodDelete, nodeConfigs+"/watched", nil)
	await.Until(t, "the end", func() bool { _, existing := c.Metadata("watched"); return !existing })
	if _, deleted, synced := c.Drain(); !slices.Equal(deleted, []string{"watched"}) || !synced {
		t.Errorf("gone %v, synced %v", deleted, synced)
	}
}

// Each referenced object has its own watch, which stops when the reference is removed.
func TestCluster_data(t *testing.T) {
	s := server(t)
	space, other := s.Namespace(t, "data"), s.Namespace(t, "other")
	s.Node(t, node("data-1"))
	s.ServiceAccount(t, space, "agent")
	token := s.NodeToken(t, space, "agent", "data-1")
	began := time.Now()
	c := started(t, s, s.WithToken(token), Options{Node: "data-1", Namespaces: []string{space}})
	config, secret, outside := "ConfigMap "+space+"/a", "Secret "+space+"/b", "Secret "+other+"/c"
	if _, err := c.Data(config); !errors.Is(err, source.ErrNotSynced) {
		t.Errorf("before it is wanted: %v", err)
	}
	c.WatchData([]string{config, secret, outside})
	if _, err := c.Data(outside); err == nil || errors.Is(err, source.ErrNotSynced) || !strings.Contains(err.Error(), "add "+other+" to source-namespaces (now "+space+")") {
		t.Errorf("outside: %v", err)
	}
	for _, key := range []string{config, secret} {
		await.Until(t, "forbidden", func() bool {
			_, err := c.Data(key)
			return err != nil && !errors.Is(err, source.ErrNotSynced)
		})
		if _, err := c.Data(key); !strings.Contains(err.Error(), "give the agent's ServiceAccount get, list and watch on") {
			t.Errorf("%s: %v", key, err)
		}
	}

	// Permissions for single names are enough, and no restart is needed.
	rbac := "/apis/rbac.authorization.k8s.io/v1/namespaces/" + space
	do(t, s, http.MethodPost, rbac+"/roles", body{"metadata": body{"name": "read"}, "rules": []any{
		body{"apiGroups": []any{""}, "resources": []any{"configmaps"}, "resourceNames": []any{"a"}, "verbs": []any{"get", "list", "watch"}},
		body{"apiGroups": []any{""}, "resources": []any{"secrets"}, "resourceNames": []any{"b"}, "verbs": []any{"get", "list", "watch"}},
	}})
	do(t, s, http.MethodPost, rbac+"/rolebindings", body{"metadata": body{"name": "read"},
		"roleRef":  body{"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "read"},
		"subjects": []any{body{"kind": "ServiceAccount", "name": "agent", "namespace": space}}})
	for _, key := range []string{config, secret} {
		await.Until(t, "allowed", func() bool { d, err := c.Data(key); return d == nil && err == nil })
	}
	c.DrainData()
	do(t, s, http.MethodPost, "/api/v1/namespaces/"+space+"/configmaps", body{"metadata": body{"name": "a"}, "data": body{"k": "v"}, "binaryData": body{"b": "/w=="}})
	do(t, s, http.MethodPost, "/api/v1/namespaces/"+space+"/secrets", body{"metadata": body{"name": "b"}, "data": body{"k": "AP8="}})
	await.Until(t, "both are there", func() bool {
		a, _ := c.Data(config)
		b, _ := c.Data(secret)
		return a != nil && a.Values["k"] == "v" && a.Values["b"] == "\xff" && b != nil && b.Values["k"] == "\x00\xff" && b.UID != "" && b.ResourceVersion != ""
	})
	if got := c.DrainData(); !slices.Contains(got, config) || !slices.Contains(got, secret) || len(c.DrainData()) > 0 {
		t.Errorf("taken: %q, want both, once", got)
	}

	c.WatchData([]string{secret})
	if _, err := c.Data(config); !errors.Is(err, source.ErrNotSynced) {
		t.Errorf("no more wanted: %v", err)
	}
	do(t, s, http.MethodDelete, "/api/v1/namespaces/"+space+"/secrets/b", nil)
	await.Until(t, "it is gone", func() bool { d, err := c.Data(secret); return d == nil && err == nil })

	for _, r := range s.Requests(t, began) {
		if !strings.HasSuffix(r.UserAgent, t.Name()) || r.Resource != "configmaps" && r.Resource != "secrets" {
			continue
		}
		if r.Namespace != space || !strings.Contains(r.Path, "fieldSelector=metadata.name%3D") || r.Writes() {
			t.Errorf("requested %s %s", r.Verb, r.Path)
		}
	}
}

func TestCluster_troubles(t *testing.T) {
	s := server(t)
	foreign := s.WithToken("no-token")
	other := *s.Admin()
	other.CAData = kubetest.Start(t, kubetest.Options{}).Admin().CAData
	down := *s.Admin()
	down.Host = "https://127.0.0.1:1"
	tests := []struct {
		name   string
		access *rest.Config
		want   string
	}{
		{"another token", foreign, "does not accept the agent's token"},
		{"another authority", &other, "is not signed by the agent's configured CA"},
		{"nobody there", &down, "connection refused"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := started(t, s, tt.access, Options{Node: "n1"})
			await.Until(t, tt.want, func() bool {
				err := c.Err()
				return err != nil && strings.Contains(err.Error(), "nodeconfigs") && strings.Contains(err.Error(), tt.want)
			})
			if _, _, synced := c.Drain(); synced {
				t.Error("nothing was read, and it reports that everything was")
			}
			await.Until(t, "facts", func() bool {
				err := c.SetFacts(new(facts.Facts))
				return err != nil && strings.Contains(err.Error(), tt.want)
			})
		})
	}
}

// During an outage the known state stays. Afterwards the missed changes arrive.
func TestCluster_outage(t *testing.T) {
	s := kubetest.Start(t, kubetest.Options{})
	s.InstallCRDs(t, "../../../../../deploy/kubernetes/crd")
	s.Node(t, node("n1"))
	c := started(t, s, s.Admin(), Options{Node: "n1", Namespaces: []string{"default"}})
	do(t, s, http.MethodPost, "/api/v1/namespaces/default/configmaps", body{"metadata": body{"name": "a"}, "data": body{"k": "v"}})
	c.WatchData([]string{"ConfigMap default/a"})
	await.Until(t, "everything is known", func() bool {
		d, err := c.Data("ConfigMap default/a")
		_, _, synced := c.Drain()
		return d != nil && err == nil && synced && c.SetFacts(new(facts.Facts)) == nil
	})
	s.API.Stop()
	await.Until(t, "the trouble", func() bool { return c.Err() != nil })
	if d, err := c.Data("ConfigMap default/a"); d == nil || err != nil || c.SetFacts(new(facts.Facts)) != nil {
		t.Errorf("away: %v, %v", d, err)
	}
	c.WatchData([]string{"ConfigMap default/a", "ConfigMap default/b"})
	if _, err := c.Data("ConfigMap default/b"); !errors.Is(err, source.ErrNotSynced) {
		t.Errorf("wanted while the server is away: %v", err)
	}
	if err := s.API.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	do(t, s, http.MethodPatch, "/api/v1/namespaces/default/configmaps/a", body{"data": body{"k": "w"}})
	await.Until(t, "the trouble has ended", func() bool { return c.Err() == nil })
	await.Until(t, "what changed", func() bool {
		a, _ := c.Data("ConfigMap default/a")
		b, err := c.Data("ConfigMap default/b")
		return a != nil && a.Values["k"] == "w" && b == nil && err == nil
	})
}

func TestConnect_refuses(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	for kubeconfig, want := range map[string]string{"": "not running in a pod", "/nonexistent": "kubeconfig /nonexistent: "} {
		if _, err := Connect(kubeconfig, "n1", "keel", nil); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: %v, want %s…", kubeconfig, err, want)
		}
	}
}
