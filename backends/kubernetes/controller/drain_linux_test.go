package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	clientscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/test/support/await"
)

// createPod creates a running and ready pod of a ReplicaSet, and returns its path.
func (e testEnv) createPod(namespace, name, node, account string, labels map[string]string) string {
	e.t.Helper()

	owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "a", UID: "a", Controller: new(true)}
	pod := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels, OwnerReferences: []metav1.OwnerReference{owner}},
		Spec: corev1.PodSpec{
			NodeName:           node,
			ServiceAccountName: account,
			Containers:         []corev1.Container{{Name: "main", Image: "none"}},
		},
	}

	pods := "/api/v1/namespaces/" + namespace + "/pods"
	path := pods + "/" + name

	e.do(http.MethodPost, pods, &pod, nil)
	e.deleteOnCleanup(path + "?gracePeriodSeconds=0")
	e.do(http.MethodPatch, path+"/status", object{"status": corev1.PodStatus{
		Phase:      corev1.PodRunning,
		Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
	}}, nil)

	return path
}

func (e testEnv) isTerminating(path string) bool {
	e.t.Helper()

	var pod corev1.Pod
	e.do(http.MethodGet, path, nil, &pod)

	return pod.DeletionTimestamp != nil
}

func (e testEnv) evictor() evictor {
	return evictor{clientset: kubernetes.NewForConfigOrDie(e.Admin()), ownNamespace: "keel-system"}
}

// Otherwise the cordon of the only schedulable node would never be lifted.
func TestDrain_keepsOnlyTheControllerRunning(t *testing.T) {
	e := newTestEnv(t)

	var deployment appsv1.Deployment

	text, err := os.ReadFile(manifests + "controller/controller.yaml")
	if err = errors.Join(err, yaml.Unmarshal(text, &deployment)); err != nil {
		t.Fatal(err)
	}

	own := deployment.Spec.Template
	cordon := corev1.Toleration{Key: corev1.TaintNodeUnschedulable, Operator: corev1.TolerationOpExists}

	if !slices.Contains(own.Spec.Tolerations, cordon) {
		t.Error("a replica cannot be replaced on a cordoned node")
	}

	e.createPod("keel-system", "replica", "drained", own.Spec.ServiceAccountName, own.Labels)

	if err := e.evictor().evictPods(t.Context(), "drained", true); err != nil {
		t.Errorf("the controller drains itself: %v", err)
	}

	e.ServiceAccount(t, "default", component)
	e.createPod("default", "impostor", "drained", component, own.Labels)

	if err := e.evictor().evictPods(t.Context(), "drained", true); fmt.Sprint(err) != "pod default/impostor is terminating" {
		t.Errorf("any other pod must be evicted, got %v", err)
	}

	if err := e.evictor().evictPods(t.Context(), "drained", false); err != nil {
		t.Errorf("it waits for a kubelet that is down: %v", err)
	}
}

func TestDrain_evictsOtherPodsOfItsOwnNamespace(t *testing.T) {
	var pod corev1.Pod
	pod.Namespace = "keel-system"
	pod.Spec.ServiceAccountName = "default"

	if !(evictor{ownNamespace: pod.Namespace}).keepController(pod).Delete {
		t.Error("the pod is skipped")
	}
}

func TestDrain_evictsNothingInVain(t *testing.T) {
	const budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"

	e := newTestEnv(t)
	e.ServiceAccount(t, "default", "blocked")

	free := e.createPod("default", "a-free", "blocked", "blocked", nil)
	e.createPod("default", "b-strict", "blocked", "blocked", map[string]string{"app": "strict"})

	e.do(http.MethodPost, budgets, object{
		"metadata": object{"name": "strict"},
		"spec":     object{"minAvailable": 1, "selector": object{"matchLabels": object{"app": "strict"}}},
	}, nil)
	e.deleteOnCleanup(budgets + "/strict")
	e.do(http.MethodPatch, budgets+"/strict/status", object{"status": object{
		"observedGeneration": 1, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1,
	}}, nil)

	recorder := new(evictionRecorder)
	config := rest.CopyConfig(e.Admin())
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		recorder.next = next
		return recorder
	})

	err := evictor{clientset: kubernetes.NewForConfigOrDie(config)}.evictPods(t.Context(), "blocked", true)
	if !strings.Contains(fmt.Sprint(err), "b-strict") || e.isTerminating(free) {
		t.Errorf("got %v; the other pod is evicted: %t", err, e.isTerminating(free))
	}

	// An operator may be waiting for that request to move the pod.
	if !slices.Equal(recorder.pods, []string{"b-strict"}) {
		t.Errorf("real evictions were requested for %v, want only the pod that has to stay", recorder.pods)
	}
}

// evictionRecorder notes the evictions that are not dry runs.
type evictionRecorder struct {
	next http.RoundTripper
	pods []string
}

func (r *evictionRecorder) RoundTrip(request *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(request.URL.Path, "/eviction") {
		return r.next.RoundTrip(request)
	}

	body, err := io.ReadAll(request.Body)
	if err != nil {
		return nil, err
	}

	var eviction policyv1.Eviction
	if _, _, err := clientscheme.Codecs.UniversalDeserializer().Decode(body, nil, &eviction); err != nil {
		return nil, err
	}

	if len(eviction.DeleteOptions.DryRun) == 0 {
		r.pods = append(r.pods, eviction.Name)
	}

	request = request.Clone(request.Context())
	request.Body = io.NopCloser(bytes.NewReader(body))

	return r.next.RoundTrip(request)
}

func TestProtection_keepsTheAnnotationsOfOthers(t *testing.T) {
	for _, key := range autoscalerAnnotations() {
		for _, value := range []string{"true", "false", "", "a,b=c"} {
			before := map[string]string{key: value}
			node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: maps.Clone(before)}}

			protect(node)

			for _, required := range autoscalerAnnotations() {
				if node.Annotations[required] != "true" {
					t.Errorf("%v is protected as %v", before, node.Annotations)
				}
			}

			unprotect(node)

			if !maps.Equal(node.Annotations, before) {
				t.Errorf("%v is %v afterwards", before, node.Annotations)
			}
		}
	}
}

func TestNodeIsReadyOnlyWithAnAgentPod(t *testing.T) {
	e := newTestEnv(t)
	e.requireAgentPods = true
	e.createNodeConfig("agentless")
	e.createNode("agentless", corev1.ConditionTrue, map[string]string{"agentless": "yes"})
	e.do(http.MethodPatch, nodeConfigPath+"/agentless/status", resultPatch("agentless", ""), nil)

	labels := map[string]string{NameLabel: NodeAgent}
	e.ServiceAccount(t, "default", "agentless")
	e.createPod("default", "not-an-agent", "agentless", "agentless", labels)
	e.startManager()

	awaitReady := func(want int32) {
		t.Helper()

		await.Until(t, fmt.Sprint(want, " nodes are ready"), func() bool {
			var nc v1alpha1.NodeConfig
			e.do(http.MethodGet, nodeConfigPath+"/agentless", nil, &nc)

			return nc.Status.Counts != nil && nc.Status.Counts.Matched == 1 && nc.Status.Counts.Ready == want
		})
	}

	awaitReady(0)

	agent := e.createPod("keel-system", "agent", "agentless", component, labels)
	awaitReady(1)

	e.do(http.MethodDelete, agent, nil, nil)
	awaitReady(0)
}

func TestDrain_unknownOrUnownedPodsAreNotGone(t *testing.T) {
	for pods, drained := range map[string]bool{`{"items": []}`: true, `{`: false, `{"items": [{"metadata": {"name": "bare", "namespace": "a"}}]}`: false} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, pods)
		}))
		t.Cleanup(server.Close)

		e := evictor{clientset: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})}
		if err := e.evictPods(t.Context(), "a", false); (err == nil) != drained {
			t.Errorf("%s: got %v", pods, err)
		}
	}
}

func TestDrainer_reportsOnlyAttemptsAndStopsWithTheSlot(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	d := drainer{drains: map[int64]*nodeDrain{1: {cancel: cancel}, 2: {cancel: cancel, attempted: true}}}
	if got := d.results(); !maps.Equal(got, map[int64]error{2: nil}) {
		t.Errorf("got %v", got)
	}

	d.sync(t.Context(), rollout.Decision{}, nil)

	if ctx.Err() == nil {
		t.Error("evictions go on without a slot")
	}
}

func TestDrain_ofARepairKeepsOnlyPodsThatAreNotReady(t *testing.T) {
	for _, ready := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse} {
		pod := corev1.Pod{Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}}}

		inCanary := evictor{}.keepDamaged(pod).Delete
		inRepair := evictor{isRepair: true}.keepDamaged(pod).Delete

		if !inCanary || inRepair != (ready == corev1.ConditionTrue) {
			t.Errorf("Ready=%s: evicted for a canary: %t, in a repair: %t", ready, inCanary, inRepair)
		}

		pod.DeletionTimestamp = new(metav1.Now())
		if !(evictor{isRepair: true}).keepDamaged(pod).Delete {
			t.Error("a repair does not wait for a pod that is shutting down")
		}
	}
}

func TestDrainer_keepsDamagedPodsOnlyForARepair(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.WriteHeader(http.StatusForbidden)
			return
		}

		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"items": [{
"metadata": {"name": "db", "namespace": "a", "ownerReferences": [{"kind": "ReplicaSet", "controller": true}]},
"status": {"conditions": [{"type": "Ready", "status": "False"}]}}]}`)
	}))
	t.Cleanup(server.Close)

	decision := rollout.Decision{Drain: map[string]int64{"a": 1, "b": 2}}
	decision.Status.Slots = []v1alpha1.Slot{{Spec: v1alpha1.SlotSpec{ID: 1, Purpose: v1alpha1.PurposeRepair}}}

	d := drainer{evictor: evictor{clientset: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})}}
	d.sync(t.Context(), decision, map[string]*corev1.Node{"a": {}, "b": {}})
	await.Until(t, "both are attempted", func() bool { return len(d.results()) == 2 })

	if got := d.results(); got[1] != nil || got[2] == nil {
		t.Errorf("got %v", got)
	}
}
