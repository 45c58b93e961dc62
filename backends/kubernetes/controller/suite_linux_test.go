package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

func TestMain(m *testing.M) {
	ctrl.SetLogger(logr.Discard()) // each manager gets its own logger
	kubetest.Main(m)
}

// object is a JSON object.
type object = map[string]any

const kataConfigPath = "/apis/keel.tlspu.io/v1alpha1/kataconfigs"

// testEnv is a real API server on which the test simulates the agents.
type testEnv struct {
	t *testing.T
	*kubetest.Server
	agentTimeout time.Duration // defaults to an hour
	// intercept, if set, handles the requests of managers that are started afterwards.
	intercept func(req *http.Request, next http.RoundTripper) (*http.Response, error)
	// renewDeadline defaults to a minute, so that a slow machine does not lose the Lease.
	renewDeadline    time.Duration
	requireAgentPods bool
}

type roundTripperFunc func(*http.Request) (*http.Response, error)

func (f roundTripperFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

var installOnce sync.Once

const manifests = "../../../deploy/kubernetes/"

func newTestEnv(t *testing.T) testEnv {
	t.Helper()
	e := testEnv{t: t, Server: kubetest.Shared(t)}
	installOnce.Do(func() {
		e.InstallCRDs(t, manifests+"crd")
		var all strings.Builder
		for _, name := range []string{"namespace", "node-agent-policy", "kata/namespace", "kata/rbac", "controller/role", "controller/rbac", "controller/policy"} {
			text, err := os.ReadFile(manifests + name + ".yaml")
			if err != nil {
				t.Fatal(err)
			}
			fmt.Fprintf(&all, "%s---\n", text)
		}
		e.Kubectl(t, all.String(), "apply", "-f", "-")
	})
	return e
}

// runningManager is one replica of the controller.
type runningManager struct {
	stop func()
	// exited receives the result of Start. An error that the test does not consume fails it.
	exited chan error
}

// startManager runs a replica with the shipped RBAC until it is stopped or the test ends.
func (e testEnv) startManager() runningManager {
	e.t.Helper()
	config := e.WithToken(e.NodeToken(e.t, "keel-system", component, "control-plane"))
	await.Until(e.t, "RBAC is in effect", func() bool {
		status, ok := errors.AsType[*kubetest.StatusError](e.Do(e.t.Context(), config, http.MethodGet, sources+"/none", nil, nil))
		return ok && status.Code == http.StatusNotFound && e.Do(e.t.Context(), config, http.MethodGet, kataConfigPath, nil, nil) == nil
	})
	if e.intercept != nil {
		config.Wrap(func(next http.RoundTripper) http.RoundTripper {
			return roundTripperFunc(func(req *http.Request) (*http.Response, error) { return e.intercept(req, next) })
		})
	}
	var log kubetest.Log
	s := settings{LeaseNamespace: "keel-system", RequireAgentPods: e.requireAgentPods}
	options := managerOptions(s)
	options.Logger = logr.FromSlogHandler(log.Logger().Handler())
	options.Controller.SkipNameValidation = new(true)
	options.RetryPeriod, options.RenewDeadline = new(500*time.Millisecond), new(cmp.Or(e.renewDeadline, time.Minute))
	options.LeaseDuration = new(*options.RenewDeadline + 2*time.Second)
	mgr, err := newManager(config, s, options, Timing{Now: time.Now, PollInterval: time.Second, AgentTimeout: cmp.Or(e.agentTimeout, time.Hour)}, newKataNodesGauge())
	if err != nil {
		e.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(e.t.Context())
	m := runningManager{exited: make(chan error, 1)}
	go func() {
		m.exited <- mgr.Start(ctx)
		close(m.exited)
	}()
	m.stop = func() {
		cancel()
		if err := <-m.exited; err != nil {
			e.t.Errorf("manager exited: %v", err)
		}
		if e.t.Failed() {
			e.t.Log(log.Drain())
		}
	}
	e.t.Cleanup(m.stop)
	return m
}

const nodeConfigPath = "/apis/keel.tlspu.io/v1alpha1/nodeconfigs"

// createNodeConfig creates a NodeConfig for the Nodes that have its name as a label.
func (e testEnv) createNodeConfig(name string) {
	e.t.Helper()
	e.do(http.MethodPost, nodeConfigPath, object{
		"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": object{"name": name},
		"spec": object{"type": "file", "nodeSelector": object{"matchLabels": object{name: "yes"}}},
	}, nil)
	e.deleteOnCleanup(nodeConfigPath + "/" + name)
}

// resultPatch returns the status patch with which an agent reports success.
func resultPatch(node, message string) object {
	return object{"status": object{"nodes": object{node: v1alpha1.NodeStatus{
		LastRunTime: metav1.Now(), LastResult: v1alpha1.Success, Reason: v1alpha1.ReasonApplied, Message: message, ObservedGeneration: 1,
	}}}}
}

// do sends a request as administrator.
func (e testEnv) do(method, path string, body, into any) {
	e.t.Helper()
	if err := e.Do(e.t.Context(), e.Admin(), method, path, body, into); err != nil {
		e.t.Fatalf("%s %s: %v", method, path, err)
	}
}

// deleteOnCleanup deletes an object at the end of the test, if it is still there.
func (e testEnv) deleteOnCleanup(path string) {
	e.t.Cleanup(func() {
		ctx := context.WithoutCancel(e.t.Context())
		await.Until(e.t, path+" is gone", func() bool {
			missing := (*kubetest.StatusError)(nil)
			_ = e.Do(ctx, e.Admin(), http.MethodPatch, path, object{"metadata": object{"finalizers": nil}}, nil)
			return errors.As(e.Do(ctx, e.Admin(), http.MethodDelete, path, nil, nil), &missing) && missing.Code == http.StatusNotFound
		})
	})
}

// createNode creates a Node with labels, Ready or not.
func (e testEnv) createNode(name string, ready corev1.ConditionStatus, labels map[string]string) {
	e.t.Helper()
	e.Node(e.t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}})
	e.deleteOnCleanup("/api/v1/nodes/" + name)
	e.setReady(name, ready)
}

func (e testEnv) setReady(name string, ready corev1.ConditionStatus) {
	e.t.Helper()
	e.do(http.MethodPatch, "/api/v1/nodes/"+name+"/status", object{"status": object{"conditions": []object{{"type": "Ready", "status": ready}}}}, nil)
}

func (e testEnv) getNode(name string) *nodeInfo {
	e.t.Helper()
	o := new(corev1.Node)
	e.do(http.MethodGet, "/api/v1/nodes/"+name, nil, o)
	return newNodeInfo(o)
}

// awaitAssignment waits until a Node has the given assignment.
func (e testEnv) awaitAssignment(name string, want assignment) {
	e.t.Helper()
	await.Until(e.t, fmt.Sprintf("Node %s has %+v", name, want), func() bool { return e.getNode(name).assignment() == want })
}

// simulateAgent performs one run of the kata agent: it applies what the Node refers to, or tears down.
func (e testEnv) simulateAgent(name string) {
	e.t.Helper()
	n := e.getNode(name)
	if n.ref == "" {
		e.do(http.MethodPatch, "/api/v1/nodes/"+name, object{"metadata": object{
			"labels": object{kata.Label: nil}, "annotations": object{kata.AppliedAnnotation: nil, kata.RestartedAnnotation: nil},
		}}, nil)
		return
	}
	ref, err := kata.ParseRef(n.ref)
	if err != nil {
		e.t.Fatal(err)
	}
	applied := kata.Absent
	var source corev1.ConfigMap
	if err := e.Do(e.t.Context(), e.Admin(), http.MethodGet, "/api/v1/namespaces/"+ref.Namespace+"/configmaps/"+ref.Name, nil, &source); err == nil {
		applied = kata.Hash([]byte(source.Data[ref.Key]))
	}
	e.do(http.MethodPatch, "/api/v1/nodes/"+name, object{"metadata": object{"annotations": object{
		kata.AppliedAnnotation:   applied,
		kata.RestartedAnnotation: kata.Restarted{Hash: applied, Unit: ref.RestartService, State: kata.Done}.String(),
	}}}, nil)
}

// awaitCondition waits until a KataConfig has a condition with that reason and all words.
func (e testEnv) awaitCondition(name, reason string, words ...string) *v1alpha1.KataConfig {
	e.t.Helper()
	var c *v1alpha1.KataConfig
	await.Until(e.t, "KataConfig "+name+" is "+reason+" "+strings.Join(words, " "), func() bool {
		c = new(v1alpha1.KataConfig)
		e.do(http.MethodGet, kataConfigPath+"/"+name, nil, c)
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

// createKataConfig creates a KataConfig for the Nodes with that label.
func (e testEnv) createKataConfig(name, label, source string) {
	e.t.Helper()
	e.do(http.MethodPost, kataConfigPath, object{
		"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "KataConfig", "metadata": object{"name": name},
		"spec": object{"nodeSelector": object{"matchLabels": object{label: "yes"}}, "source": object{"kind": "ConfigMap", "name": source}},
	}, nil)
	e.deleteOnCleanup(kataConfigPath + "/" + name)
}

// createSource creates a ConfigMap with one key.
func (e testEnv) createSource(name, key string) {
	e.t.Helper()
	e.do(http.MethodPost, sources, object{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": object{"name": name}, "data": object{key: "a = 1"},
	}, nil)
	e.deleteOnCleanup(sources + "/" + name)
}

// sources is the path of ConfigMaps in the default namespace of sources.
const sources = "/api/v1/namespaces/" + kata.DefaultNamespace + "/configmaps"

// awaitDeleted waits until a KataConfig does not exist any more.
func (e testEnv) awaitDeleted(name string) {
	e.t.Helper()
	await.Until(e.t, "KataConfig "+name+" is gone", func() bool {
		return e.Do(e.t.Context(), e.Admin(), http.MethodGet, kataConfigPath+"/"+name, nil, nil) != nil
	})
}

// assigned is the assignment for a KataConfig with a source.
func assigned(name, source string) assignment {
	ref := kata.Ref{Namespace: kata.DefaultNamespace, Kind: "ConfigMap", Name: source, Key: kata.DefaultKey, RestartService: kata.DefaultService}
	return assignment{kata.Enabled, ref.String(), ownedBy(name), ""}
}
