package controller

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/kubetest"
)

func TestMain(m *testing.M) { kubetest.Main(m) }

// object is a JSON object.
type object = map[string]any

const kataConfigPath = "/apis/keel.tlspu.io/v1alpha1/kataconfigs"

// A world is an API server with Nodes, where the test plays the agents.
type world struct {
	t *testing.T
	*kubetest.Server
	pods     int           // number of started instances
	patience time.Duration // how long an agent may take; 0: long enough
}

// manifests are those that the controller needs.
const manifests = "../../../deploy/kubernetes/"

func newWorld(t *testing.T) world {
	t.Helper()
	w := world{t: t, Server: kubetest.Shared(t)}
	w.InstallCRDs(t, manifests+"crd")
	for _, name := range []string{"namespace.yaml", "node-agent-policy.yaml", "kata/namespace.yaml", "kata/rbac.yaml", "controller/rbac.yaml", "controller/policy.yaml"} {
		text, err := os.ReadFile(manifests + name)
		if err != nil {
			t.Fatal(err)
		}
		w.Kubectl(t, string(text), "apply", "-f", "-")
	}
	return w
}

// start runs an instance of the controller, with its own permissions, until stop is called
// or the test ends.
func (w *world) start() (stop func()) {
	w.t.Helper()
	var log syncBuffer
	w.pods++
	host := fmt.Sprintf("%s-%d", strings.ToLower(strings.ReplaceAll(w.t.Name(), "_", "-")), w.pods)
	w.node(host, corev1.ConditionFalse, nil)
	token := w.NodeToken(w.t, "keel-system", leaseName, host)
	kubetest.Await(w.t, "the permissions apply", func() bool {
		missing := (*kubetest.StatusError)(nil)
		err := w.Do(w.t.Context(), w.WithToken(token), http.MethodGet, sources+"/none", nil, nil)
		return w.Do(w.t.Context(), w.WithToken(token), http.MethodGet, kataConfigPath, nil, nil) == nil && errors.As(err, &missing) && missing.Code == http.StatusNotFound
	})
	env := plugin.Env{Version: "test", Now: time.Now, Log: slog.New(slog.NewTextHandler(&log, nil))}
	c, err := newController(env, settings{Kubeconfig: w.Kubeconfig(w.t, w.WithToken(token)), LeaseNamespace: "keel-system"})
	if err != nil {
		w.t.Fatal(err)
	}
	c.times = times{source: time.Second, status: time.Second, look: time.Second, agent: cmp.Or(w.patience, time.Hour)}
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := c.run(ctx); err != nil {
			w.t.Errorf("the controller ended: %v", err)
		}
	})
	stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		if w.t.Failed() {
			w.t.Log(log.String())
		}
	})
	w.t.Cleanup(stop)
	return stop
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// do sends a request as administrator.
func (w world) do(method, path string, body, into any) {
	w.t.Helper()
	if err := w.Do(w.t.Context(), w.Admin(), method, path, body, into); err != nil {
		w.t.Fatalf("%s %s: %v", method, path, err)
	}
}

// clean deletes an object at the end of the test, if it is still there.
func (w world) clean(path string) {
	w.t.Cleanup(func() {
		ctx := context.WithoutCancel(w.t.Context())
		kubetest.Await(w.t, path+" is gone", func() bool {
			missing := (*kubetest.StatusError)(nil)
			_ = w.Do(ctx, w.Admin(), http.MethodPatch, path, object{"metadata": object{"finalizers": nil}}, nil)
			return errors.As(w.Do(ctx, w.Admin(), http.MethodDelete, path, nil, nil), &missing) && missing.Code == http.StatusNotFound
		})
	})
}

// node creates a Node with labels, Ready or not.
func (w world) node(name string, ready corev1.ConditionStatus, labels map[string]string) {
	w.t.Helper()
	w.Node(w.t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}})
	w.clean("/api/v1/nodes/" + name)
	w.setReady(name, ready)
}

func (w world) setReady(name string, ready corev1.ConditionStatus) {
	w.t.Helper()
	w.do(http.MethodPatch, "/api/v1/nodes/"+name+"/status", object{"status": object{"conditions": []object{{"type": "Ready", "status": ready}}}}, nil)
}

func (w world) get(name string) *node {
	w.t.Helper()
	o := new(nodeObject)
	w.do(http.MethodGet, "/api/v1/nodes/"+name, nil, o)
	return newNode(o, time.Time{})
}

// await waits until a Node has a stamp.
func (w world) await(name string, want stamp) {
	w.t.Helper()
	kubetest.Await(w.t, fmt.Sprintf("Node %s has %+v", name, want), func() bool { return w.get(name).stamp() == want })
}

// agent does what an agent does once: it applies what the Node refers to, or tears down.
func (w world) agent(name string) {
	w.t.Helper()
	n := w.get(name)
	if n.ref == "" {
		w.do(http.MethodPatch, "/api/v1/nodes/"+name, object{"metadata": object{
			"labels": object{kata.Label: nil}, "annotations": object{kata.AppliedAnnotation: nil, kata.RestartedAnnotation: nil},
		}}, nil)
		return
	}
	ref, err := kata.ParseRef(n.ref)
	if err != nil {
		w.t.Fatal(err)
	}
	applied := kata.Absent
	var source corev1.ConfigMap
	if err := w.Do(w.t.Context(), w.Admin(), http.MethodGet, "/api/v1/namespaces/"+ref.Namespace+"/configmaps/"+ref.Name, nil, &source); err == nil {
		applied = kata.Hash([]byte(source.Data[ref.Key]))
	}
	w.do(http.MethodPatch, "/api/v1/nodes/"+name, object{"metadata": object{"annotations": object{
		kata.AppliedAnnotation:   applied,
		kata.RestartedAnnotation: kata.Restarted{Hash: applied, Unit: ref.RestartService, State: kata.Done}.String(),
	}}}, nil)
}

// condition waits until a KataConfig has a condition with that reason and all words.
func (w world) condition(name, reason string, words ...string) *v1alpha1.KataConfig {
	w.t.Helper()
	var c *v1alpha1.KataConfig
	kubetest.Await(w.t, "KataConfig "+name+" is "+reason+" "+strings.Join(words, " "), func() bool {
		c = new(v1alpha1.KataConfig)
		w.do(http.MethodGet, kataConfigPath+"/"+name, nil, c)
		is := meta.FindStatusCondition(c.Status.Conditions, v1alpha1.KataConfigReady)
		if is == nil || is.Reason != reason || is.ObservedGeneration != c.Generation {
			return false
		}
		for _, word := range words {
			if !strings.Contains(is.Message, word) {
				return false
			}
		}
		return true
	})
	return c
}

// create creates a KataConfig for the Nodes with that label.
func (w world) create(name, label, source string) {
	w.t.Helper()
	w.do(http.MethodPost, kataConfigPath, object{
		"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "KataConfig", "metadata": object{"name": name},
		"spec": object{"nodeSelector": object{"matchLabels": object{label: "yes"}}, "source": object{"kind": "ConfigMap", "name": source}},
	}, nil)
	w.clean(kataConfigPath + "/" + name)
}

// source creates a ConfigMap with one key.
func (w world) source(name, key string) {
	w.t.Helper()
	w.do(http.MethodPost, sources, object{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": object{"name": name}, "data": object{key: "a = 1"},
	}, nil)
	w.clean(sources + "/" + name)
}

// sources is the path of ConfigMaps in the default namespace of sources.
const sources = "/api/v1/namespaces/" + kata.DefaultNamespace + "/configmaps"

// gone waits until a KataConfig does not exist any more.
func (w world) gone(name string) {
	w.t.Helper()
	kubetest.Await(w.t, "KataConfig "+name+" is gone", func() bool {
		return w.Do(w.t.Context(), w.Admin(), http.MethodGet, kataConfigPath+"/"+name, nil, nil) != nil
	})
}

// stamped is the stamp for a KataConfig with a source.
func stamped(name, source string) stamp {
	ref := kata.Ref{Namespace: kata.DefaultNamespace, Kind: "ConfigMap", Name: source, Key: kata.DefaultKey, RestartService: kata.DefaultService}
	return stamp{kata.Enabled, ref.String(), "KataConfig " + name}
}
