package controller

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// TestNodeConfigs_whileAgentsWrite plays agents that write their results to one NodeConfig
// all the time. The controller must get through.
func TestNodeConfigs_whileAgentsWrite(t *testing.T) {
	const agents, path = 4, "/apis/keel.tlspu.io/v1alpha1/nodeconfigs"
	w := newWorld(t)
	result := func(node string, round int) error {
		return w.Do(t.Context(), w.Admin(), http.MethodPatch, path+"/counted/status", object{"status": object{"nodes": object{node: v1alpha1.NodeStatus{
			LastRunTime: metav1.Time{Time: time.Now()}, LastResult: v1alpha1.Success, Message: fmt.Sprint("round ", round), ObservedGeneration: 1,
		}}}}, nil)
	}
	for i := range agents {
		w.node(fmt.Sprint("counted-", i), corev1.ConditionTrue, map[string]string{"counted": "yes"})
	}
	w.do(http.MethodPost, path, object{
		"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": object{"name": "counted"},
		"spec": object{"type": "file", "nodeSelector": object{"matchLabels": object{"counted": "yes"}}},
	}, nil)
	w.clean(path + "/counted")
	if err := result("gone", 0); err != nil {
		t.Fatal(err)
	}
	w.start()
	w.Kubectl(t, "", "wait", "--for=condition=Progressing", "--timeout=120s", "nodeconfig/counted")
	var writing sync.WaitGroup
	done := make(chan struct{})
	for i := range agents {
		writing.Go(func() {
			for round := 0; ; round++ {
				select {
				case <-done:
					return
				default:
					_ = result(fmt.Sprint("counted-", i), round) // an agent retries after a conflict
				}
			}
		})
	}
	defer writing.Wait()
	defer close(done)
	w.Kubectl(t, "", "wait", "--for=condition=Ready", "--timeout=120s", "nodeconfig/counted")
	if got := strings.Join(strings.Fields(w.Kubectl(t, "", "get", "nc", "counted")), " "); !strings.HasPrefix(got, "NAME TYPE MATCHED READY FAILED PENDING AGE counted file 4 4 0 0 ") {
		t.Errorf("kubectl get nc:\n%s", got)
	}
	var nc v1alpha1.NodeConfig
	w.do(http.MethodGet, path+"/counted", nil, &nc)
	if _, there := nc.Status.Nodes["gone"]; there || len(nc.Status.Nodes) != agents {
		t.Errorf("status.nodes has %d results, and that of the Node that is gone: %v", len(nc.Status.Nodes), there)
	}
}
