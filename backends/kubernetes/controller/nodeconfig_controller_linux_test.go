package controller

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// Agents that continuously write to one NodeConfig must not starve the controller.
func TestNodeConfigs_whileAgentsWrite(t *testing.T) {
	const agents, path = 4, nodeConfigPath
	e := newTestEnv(t)
	result := func(node string, round int) error {
		return e.Do(t.Context(), e.Admin(), http.MethodPatch, path+"/counted/status", resultPatch(node, fmt.Sprint("round ", round)), nil)
	}
	for i := range agents {
		e.createNode(fmt.Sprint("counted-", i), corev1.ConditionTrue, map[string]string{"counted": "yes"})
	}
	e.createNodeConfig("counted")
	if err := result("gone", 0); err != nil {
		t.Fatal(err)
	}
	e.startManager()
	e.Kubectl(t, "", "wait", "--for=condition=Progressing", "--timeout=120s", "nodeconfig/counted")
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
	e.Kubectl(t, "", "wait", "--for=condition=Ready", "--timeout=120s", "nodeconfig/counted")
	if got := strings.Join(strings.Fields(e.Kubectl(t, "", "get", "nc", "counted")), " "); !strings.HasPrefix(got, "NAME TYPE MATCHED READY FAILED PENDING AGE counted file 4 4 0 0 ") {
		t.Errorf("kubectl get nc:\n%s", got)
	}
	var nc v1alpha1.NodeConfig
	e.do(http.MethodGet, path+"/counted", nil, &nc)
	if _, there := nc.Status.Nodes["gone"]; there || len(nc.Status.Nodes) != agents {
		t.Errorf("status.nodes has %d results, and that of the Node that is gone: %v", len(nc.Status.Nodes), there)
	}
}
