package kubernetes

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	toolscache "k8s.io/client-go/tools/cache"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/checkpod"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/kubetest"
)

// BenchmarkRollout counts the requests of the real controller during a rollout. The simulated
// agents make the writes of real ones with --status=node, but update instantly.
func BenchmarkRollout(b *testing.B) {
	for _, nodes := range []int{200, 1000, 5000} {
		b.Run(fmt.Sprint(nodes), func(b *testing.B) { measureRollout(b, nodes) })
	}
}

func measureRollout(b *testing.B, nodes int) {
	s := serve(b, kubetest.Options{})
	do := func(method, path string, body, into any) error {
		return s.Do(b.Context(), s.Admin(), method, path, body, into)
	}
	var nc v1alpha1.NodeConfig
	spec := nodeConfig("fleet", "x")
	spec["spec"].(object)["rollout"] = object{}
	if err := do(http.MethodPost, nodeConfigs, spec, &nc); err != nil {
		b.Fatal(err)
	}
	report := func(node string, phase v1alpha1.Phase, slot int64) error {
		next := v1alpha1.NodeStateStatus{AcceptedSlotID: slot, Rollouts: map[string]v1alpha1.NodeRollout{
			nc.Name: {UID: nc.UID, ObservedGeneration: 1, UpdateRevision: "r", Phase: phase, SlotID: slot},
		}}
		if phase == v1alpha1.PhaseUpdated {
			next.Configs = map[string]v1alpha1.NodeStatus{nc.Name: {LastRunTime: metav1.Now(), LastResult: v1alpha1.Success, ObservedGeneration: 1}}
		}
		return do(http.MethodPatch, nodeStates+"/"+node+"/status", object{"status": next}, nil)
	}
	s.ServiceAccount(b, checksNamespace, "default")
	progress("creating %d Nodes", nodes)
	each(b, nodes, func(i int) error {
		n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: nodeName(i)}}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		err := do(http.MethodPost, "/api/v1/nodes", &n, &n)
		state := object{"apiVersion": nc.APIVersion, "kind": "NodeState", "metadata": metav1.ObjectMeta{
			Name: n.Name, OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: n.Name, UID: n.UID}},
		}}
		return errors.Join(
			err,
			do(http.MethodPost, nodeStates, state, nil),
			do(http.MethodPost, "/api/v1/namespaces/keel-system/pods", agentPod(n.Name), nil),
			report(n.Name, v1alpha1.PhaseWaiting, 0),
		)
	})
	assigned, start := watchSlots(b, s, nodes), time.Now()
	controller := startController(b, s)
	each(b, nodes, func(int) error {
		select {
		case state := <-assigned:
			id := state.Spec.Slot.ID

			return errors.Join(
				report(state.Name, v1alpha1.PhaseUpdating, id),
				runCheckPod(b, s, state.Name, 1),
				observe(b, s, state.Name, 1),
				runCheckPod(b, s, state.Name, 2),
				observe(b, s, state.Name, 2),
				report(state.Name, v1alpha1.PhaseUpdated, id),
			)
		case <-time.After(2 * time.Minute):
			return errors.New("no slot arrived")
		}
	})
	until(b, "the NodeConfig is Ready", time.Second, time.Minute, func() bool {
		return do(http.MethodGet, nodeConfigs+"/"+nc.Name, nil, &nc) == nil && meta.IsStatusConditionTrue(nc.Status.Conditions, v1alpha1.ReadyCondition)
	})
	end := time.Now()
	pause(b, 30*time.Second)
	requests := func(since time.Time) (list []string) {
		for _, r := range s.Requests(b, since) {
			if strings.HasPrefix(r.UserAgent, "keel-controlplane") && r.Resource != "leases" {
				list = append(list, r.Verb+" "+r.Path)
			}
		}
		return list
	}
	anonymous, _ := controller.memory(b)
	row(fmt.Sprintf("rollout over %d nodes", nodes), fmt.Sprintf("%.0f s; %.2f controller requests per node, at rest besides its Lease: %q; RssAnon %.0f MiB",
		end.Sub(start).Seconds(), float64(len(requests(start)))/float64(nodes), requests(end), mib(anonymous)), "linear; none at rest")

	start = time.Now()
	if err := report(nodeName(0), v1alpha1.PhaseRolledBack, 0); err != nil {
		b.Fatal(err)
	}
	until(b, "the rollout halts", soon, time.Minute, func() bool {
		var policy v1alpha1.RolloutPolicy
		err := do(http.MethodGet, "/apis/keel.tlspu.io/v1alpha1/rolloutpolicies/"+v1alpha1.RolloutPolicyName, nil, &policy)
		return err == nil && len(policy.Status.Rollouts) == 1 && policy.Status.Rollouts[0].State == v1alpha1.RolloutHalted
	})
	row(fmt.Sprintf("from a failed node's report to the halt, with %d nodes", nodes), fmt.Sprintf("%.1f s", time.Since(start).Seconds()), "at most 5 s")
}

// observe asks for an observation as the health checks do, and waits for it.
func observe(b *testing.B, s *kubetest.Server, node string, id int64) error {
	path := nodeStates + "/" + node
	status := v1alpha1.NodeStateStatus{ObservationRequest: v1alpha1.ObservationRequest{ID: id}}

	if err := s.Do(b.Context(), s.Admin(), http.MethodPatch, path+"/status", object{"status": status}, nil); err != nil {
		return err
	}

	return awaitAnswer(b, s, node, func(spec v1alpha1.NodeStateSpec) bool {
		return spec.Observation != nil && spec.Observation.RequestID == id
	})
}

func awaitAnswer(b *testing.B, s *kubetest.Server, node string, isAnswered func(v1alpha1.NodeStateSpec) bool) error {
	return pollController.Until(b.Context(), func() (bool, error) {
		var state v1alpha1.NodeState
		err := s.Do(b.Context(), s.Admin(), http.MethodGet, nodeStates+"/"+node, nil, &state)

		return isAnswered(state.Spec), err
	})
}

const checksNamespace = "keel-system-checks"

var pollController = wait.Poll{Interval: 100 * time.Millisecond, Timeout: time.Minute}

// agentPod gives a check Pod its image.
func agentPod(node string) corev1.Pod {
	return corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: node, Labels: map[string]string{"app.kubernetes.io/name": "keel-node-agent"}},
		Spec: corev1.PodSpec{
			NodeName:           node,
			ServiceAccountName: "keel-node-agent",
			Containers:         []corev1.Container{{Name: "keel", Image: "keel"}},
		},
	}
}

// runCheckPod asks for a check Pod as the health checks do, and reports its success as the kubelet does.
func runCheckPod(b *testing.B, s *kubetest.Server, node string, id int64) error {
	setStatus := func(path string, status any) error {
		return s.Do(b.Context(), s.Admin(), http.MethodPatch, path+"/status", object{"status": status}, nil)
	}

	request := v1alpha1.CheckPodRequest{ID: id, Exec: true}
	if err := setStatus(nodeStates+"/"+node, object{"checkPodRequest": request}); err != nil {
		return err
	}

	passed := corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "127.0.0.1", ContainerStatuses: []corev1.ContainerStatus{
		{Name: "listen", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}},
		{Name: "connect", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Message: "{}"}}},
	}}

	err := pollController.Until(b.Context(), func() (bool, error) {
		err := setStatus("/api/v1/namespaces/"+checksNamespace+"/pods/"+checkpod.Name(node, request), passed)
		if status, ok := errors.AsType[*kubetest.StatusError](err); ok && status.Code == http.StatusNotFound {
			return false, nil
		}

		return true, err
	})
	if err != nil {
		return err
	}

	return awaitAnswer(b, s, node, func(spec v1alpha1.NodeStateSpec) bool {
		return spec.CheckPod != nil && spec.CheckPod.RequestID == id
	})
}

func watchSlots(b *testing.B, s *kubetest.Server, nodes int) <-chan *v1alpha1.NodeState {
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	scheme, assigned := runtime.NewScheme(), make(chan *v1alpha1.NodeState, nodes)
	must(v1alpha1.AddToScheme(scheme))
	ctrl.SetLogger(logr.Discard())
	informers, err := cache.New(s.Admin(), cache.Options{Scheme: scheme})
	must(err)
	go func() { _ = informers.Start(b.Context()) }()
	informer, err := informers.GetInformer(b.Context(), &v1alpha1.NodeState{})
	must(err)
	_, err = informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{UpdateFunc: func(before, after any) {
		previous := before.(*v1alpha1.NodeState).Spec.Slot
		if state := after.(*v1alpha1.NodeState); state.Spec.Slot != nil && (previous == nil || previous.ID != state.Spec.Slot.ID) {
			assigned <- state
		}
	}})
	must(err)
	informers.WaitForCacheSync(b.Context())
	return assigned
}

// BenchmarkRepair edits 1,000 managed files by hand, 20 a second, and times each repair.
func BenchmarkRepair(b *testing.B) {
	const files = 1000
	s := serve(b, kubetest.Options{})
	each(b, files, func(i int) error {
		nc := nodeConfig(fmt.Sprint("file-", i), "declared")
		nc["spec"].(object)["interval"] = "24h"
		return s.Do(b.Context(), s.Admin(), http.MethodPost, nodeConfigs, nc, nil)
	})
	a := startAgent(b, s, "repair")
	repaired := func(i int) bool {
		content, _ := os.ReadFile(a.path(fmt.Sprint("file-", i)))
		return string(content) == "declared"
	}
	until(b, "all files are written", soon, 5*time.Minute, func() bool { return repaired(files - 1) })
	edited, took := map[int]time.Time{}, []time.Duration{}
	next, start := 0, time.Now()
	until(b, "every edit is repaired", 5*time.Millisecond, 3*time.Minute, func() bool {
		if next < files && time.Since(start) > time.Duration(next)*50*time.Millisecond {
			if err := os.WriteFile(a.path(fmt.Sprint("file-", next)), []byte("by hand!"), 0o600); err != nil {
				b.Fatal(err)
			}
			edited[next], next = time.Now(), next+1
		}
		for i, at := range edited {
			if repaired(i) {
				took = append(took, time.Since(at))
				delete(edited, i)
			}
		}
		return len(took) == files
	})
	row("repair of 1,000 manual edits, none missed", quantiles(took), "p99 at most 1 s")
}
