package kubernetes

import (
	"flag"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/must"
)

var updateTime = flag.Duration("slot-time", 2*time.Second, "how long a simulated node of BenchmarkCommit takes for one slot")

const (
	commitNodes   = 100
	commitConfigs = 10
)

// BenchmarkCommit times a commit of ten NodeConfigs on a hundred simulated nodes, with the real controller and the
// default budget. For comparison, it then gives each NodeConfig different skipChecks, so that none can share a slot.
func BenchmarkCommit(b *testing.B) {
	var shared, separate time.Duration

	b.Run("shared", func(b *testing.B) {
		shared = measureCommit(b, "shared slots", func(int) []string { return nil })
	})
	b.Run("separate", func(b *testing.B) {
		separate = measureCommit(b, "a slot for each", func(i int) []string { return v1alpha1.SkippableChecks()[i : i+1] })
	})

	if shared > 0 && separate > 0 {
		row("the time with shared slots, divided by that without", fmt.Sprintf("%.2f", shared.Seconds()/separate.Seconds()), "at most 0.33")
	}
}

// A commit is a set of NodeConfigs, with simulated agents that report on them.
type commit struct {
	b      *testing.B
	server *kubetest.Server
	uids   map[string]types.UID // by NodeConfig name
}

func measureCommit(b *testing.B, how string, skipChecks func(i int) []string) time.Duration {
	c := commit{b: b, server: serve(b, kubetest.Options{}), uids: map[string]types.UID{}}

	var all []v1alpha1.SlotRevision

	for i := range commitConfigs {
		manifest := nodeConfig(fmt.Sprint("config-", i), "x")
		manifest["spec"].(object)["rollout"] = v1alpha1.Rollout{SkipChecks: skipChecks(i)}

		var nc v1alpha1.NodeConfig
		must.NoError(b, c.do(http.MethodPost, nodeConfigs, manifest, &nc))

		c.uids[nc.Name] = nc.UID
		all = append(all, v1alpha1.SlotRevision{NodeConfig: nc.Name, Revision: "r"})
	}

	each(b, commitNodes, func(i int) error { return c.addNode(nodeName(i), all) })

	assigned := watchSlots(b, c.server, commitNodes)
	startController(b, c.server)

	start := time.Now()
	slots := c.runAgents(assigned)
	took := time.Since(start)

	nodesWith := map[int]int{}
	for _, count := range slots {
		nodesWith[count]++
	}

	row(fmt.Sprintf("a commit of %d NodeConfigs on %d nodes, with %s of %s", commitConfigs, commitNodes, how, *updateTime),
		fmt.Sprintf("%.0f s; nodes by their number of slots: %v", took.Seconds(), nodesWith), "one slot after the canaries")

	return took
}

func (c commit) do(method, path string, body, into any) error {
	return c.server.Do(c.b.Context(), c.server.Admin(), method, path, body, into)
}

// addNode creates a Ready node that waits for the revisions.
func (c commit) addNode(name string, revisions []v1alpha1.SlotRevision) error {
	n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}

	if err := c.do(http.MethodPost, "/api/v1/nodes", &n, &n); err != nil {
		return err
	}

	owner := metav1.OwnerReference{APIVersion: "v1", Kind: "Node", Name: name, UID: n.UID}
	state := object{
		"apiVersion": v1alpha1.GroupVersion.String(),
		"kind":       "NodeState",
		"metadata":   metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{owner}},
	}

	if err := c.do(http.MethodPost, nodeStates, state, nil); err != nil {
		return err
	}

	return c.report(name, revisions, v1alpha1.PhaseWaiting, 0)
}

func (c commit) report(node string, revisions []v1alpha1.SlotRevision, phase v1alpha1.Phase, slot int64) error {
	status := v1alpha1.NodeStateStatus{AcceptedSlotID: slot, Rollouts: map[string]v1alpha1.NodeRollout{}}

	for _, r := range revisions {
		status.Rollouts[r.NodeConfig] = v1alpha1.NodeRollout{
			UID:                c.uids[r.NodeConfig],
			ObservedGeneration: 1,
			UpdateRevision:     r.Revision,
			Phase:              phase,
			SlotID:             slot,
		}
	}

	return c.do(http.MethodPatch, nodeStates+"/"+node+"/status", object{"status": status}, nil)
}

// runAgents carries out the slots until all nodes have all revisions. It returns the number of slots by node.
func (c commit) runAgents(assigned <-chan *v1alpha1.NodeState) map[string]int {
	var updates sync.WaitGroup
	defer updates.Wait()

	slots := map[string]int{}

	for left := commitNodes * commitConfigs; left > 0; {
		select {
		case state := <-assigned:
			left -= len(state.Spec.Slot.Revisions)
			slots[state.Name]++

			updates.Go(func() {
				if err := c.update(state.Name, *state.Spec.Slot); err != nil {
					c.b.Error(err)
				}
			})
		case <-time.After(*updateTime + 2*time.Minute):
			c.b.Fatalf("no slot arrived, and %d updates are left", left)
		}
	}

	return slots
}

func (c commit) update(node string, slot v1alpha1.SlotSpec) error {
	if err := c.report(node, slot.Revisions, v1alpha1.PhaseUpdating, slot.ID); err != nil {
		return err
	}

	if err := wait.Sleep(c.b.Context(), *updateTime); err != nil {
		return err
	}

	return c.report(node, slot.Revisions, v1alpha1.PhaseUpdated, slot.ID)
}
