package overview

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/controller"
	"github.com/tlspu/keel/core/ui"
)

func TestConfigStatus_okNeedsASelectedNode(t *testing.T) {
	var c config
	c.Ready.Status = metav1.ConditionTrue

	if got := c.status().State; got == ui.OK {
		t.Errorf("without nodes: got %s", got)
	}

	c.Counts.Matched = 1
	if got := c.status().State; got != ui.OK {
		t.Errorf("with a node: got %s, want %s", got, ui.OK)
	}
}

// healthyCluster has the nodes a and b with their agents, and the NodeConfig motd.
func healthyCluster() *clusterState {
	motd := controller.ConfigSurvey{
		Name:    "motd",
		Subject: &v1alpha1.NodeConfig{Spec: v1alpha1.NodeConfigSpec{Rollout: &v1alpha1.Rollout{}}},
		Nodes:   map[string]controller.NodeSurvey{},
	}

	s := &clusterState{controller: controller.LeaseStatus{Running: true}, nodeConfigs: []controller.ConfigSurvey{motd}}
	var pods corev1.PodList

	for _, name := range []string{"a", "b"} {
		motd.Nodes[name] = controller.NodeSurvey{Reason: v1alpha1.ReasonApplied}

		s.nodes = append(s.nodes, corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: "True"}}},
		})

		pods.Items = append(pods.Items, corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "agent-" + name, Namespace: "ops", Labels: map[string]string{controller.NameLabel: controller.NodeAgent}},
			Spec:       corev1.PodSpec{NodeName: name, HostPID: true},
			Status:     corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: "True"}}},
		})
	}

	s.nodeAgents = newAgents(controller.NodeAgent, defaultNamespace, &pods)

	return s
}

func summarize(problems []ui.Problem) (lines []string) {
	for _, p := range problems {
		lines = append(lines, fmt.Sprintf("%s %v: %s", p.Title, p.Objects, p.Remedies[0].Command))
	}

	return lines
}

func TestProblems(t *testing.T) {
	withCondition := func(condition corev1.NodeConditionType) func(*clusterState) {
		return func(s *clusterState) {
			status := &s.nodes[1].Status
			status.Conditions = append(status.Conditions, corev1.NodeCondition{Type: condition, Status: "True"})
		}
	}

	withResult := func(reason, reported v1alpha1.Reason) func(*clusterState) {
		return func(s *clusterState) {
			s.nodeConfigs[0].Nodes["b"] = controller.NodeSurvey{Reason: reason, Reported: reported, Message: "why"}
		}
	}

	withRollout := func(state v1alpha1.RolloutState) func(*clusterState) {
		return func(s *clusterState) { s.policy.Status.Rollouts = []v1alpha1.RolloutProgress{{State: state}} }
	}

	withPruning := func(state v1alpha1.RolloutState) func(*clusterState) {
		return func(s *clusterState) {
			s.policy.Status.Prunable = []v1alpha1.Prunable{{Name: "old", UID: "1"}}
			s.policy.Status.Rollouts = []v1alpha1.RolloutProgress{
				{UID: v1alpha1.Tombstone("old", "1", nil).UID, ObservedGeneration: 1, State: state},
			}
		}
	}

	pendingWith := func(change func(*clusterState)) func(*clusterState) {
		return func(s *clusterState) {
			withResult("Pending", "")(s)
			change(s)
		}
	}

	tests := []struct {
		name   string
		change func(*clusterState)
		want   string // without the flags; empty for no problem
	}{
		{"healthy", func(*clusterState) {}, ""},
		{"a good condition", withCondition("EtcdIsVoter"), ""},
		{
			"a progressing rollout is one wait",
			pendingWith(withRollout(v1alpha1.RolloutProgressing)),
			"Rollout progressing [{NodeConfig motd}]: keel rollout status nodeconfig/motd",
		},
		{
			"a ready agent that reports nothing",
			withResult("Pending", ""),
			"Not applied [{NodeConfig motd} {Node b}]: kubectl logs agent-b -n ops",
		},
		{
			"a missing one is only one problem",
			pendingWith(func(s *clusterState) { delete(s.nodeAgents.pods, "b") }),
			"Agent missing [{Node b}]: kubectl describe daemonset keel-node-agent -n ops",
		},
		{
			"drift",
			withResult(v1alpha1.ReasonFailed, v1alpha1.ReasonDrifted),
			`Drift [{NodeConfig motd} {Node b}]: kubectl patch nodeconfig/motd --type=merge -p '{"spec":{"mode":"Enforce","rollout":{}}}'`,
		},
		{
			"a KataConfig that cannot be deleted",
			func(s *clusterState) {
				s.kataConfigs = []controller.ConfigSurvey{{Name: "kata", Subject: &v1alpha1.NodeConfig{}, Deleting: true}}
			},
			"Deletion waits [{KataConfig kata}]: kubectl describe kataconfig/kata",
		},
		{"pressure", withCondition(corev1.NodePIDPressure), "PIDPressure [{Node b}]: kubectl describe node b"},
		{
			"all nodes are down, and so their agents",
			func(s *clusterState) {
				s.nodes[0].Status.Conditions = nil
				s.nodes[1].Status.Conditions = nil
				clear(s.nodeAgents.pods)
			},
			"Node down [{Node a} {Node b}]: kubectl describe node a",
		},
		{
			"nothing but the CRDs and the controller",
			func(s *clusterState) {
				s.nodeConfigs = nil
				clear(s.nodeAgents.pods)
			},
			"Agent missing [{Node a} {Node b}]: kubectl describe daemonset keel-node-agent -n ops",
		},
		{
			"a terminating agent",
			func(s *clusterState) { s.nodeAgents.pods["b"].DeletionTimestamp = &metav1.Time{} },
			"Agent not ready [{Node b}]: kubectl describe pod agent-b -n ops",
		},
		{
			"a failure",
			withResult(v1alpha1.ReasonFailed, v1alpha1.ReasonUnitFailed),
			"NodeConfig failed [{NodeConfig motd} {Node b}]: kubectl logs agent-b -n ops",
		},
		{
			"a reboot",
			withResult(v1alpha1.ReasonRebootRequired, v1alpha1.ReasonRebootRequired),
			"Reboot required [{NodeConfig motd} {Node b}]: kubectl drain b --ignore-daemonsets",
		},
		{
			"a halt that has left no node changed",
			withRollout(v1alpha1.RolloutHalted),
			"Rollout halted [{NodeConfig motd}]: kubectl edit nodeconfig/motd",
		},
		{
			"a drain that cannot finish",
			withRollout(v1alpha1.RolloutStalled),
			"Rollout stalled [{NodeConfig motd}]: kubectl get poddisruptionbudgets -A",
		},
		{
			"a deleted NodeConfig cannot be pruned",
			withPruning(v1alpha1.RolloutHalted),
			"Pruning halted []: kubectl get rolloutpolicy default -o yaml",
		},
		{
			"or only on some nodes",
			withPruning(v1alpha1.RolloutFinished),
			"Pruning failed []: kubectl get rolloutpolicy default -o yaml",
		},
	}

	for _, tt := range tests {
		s := healthyCluster()
		tt.change(s)

		var want []string
		if tt.want != "" {
			want = []string{tt.want + " --context prod"}
		}

		got := summarize(newFleet(s, shell{"--context", "prod"}).Overview().Problems)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", tt.name, diff)
		}
	}
}

func TestNodeStatus_showsEachTrouble(t *testing.T) {
	s := healthyCluster()

	status := &s.nodes[0].Status
	status.Conditions = append(status.Conditions, corev1.NodeCondition{Type: "KernelDeadlock", Status: "True"})

	f := newFleet(s, nil)
	if diff := cmp.Diff(ui.Cell{Text: "KernelDeadlock", State: ui.Failed}, f.nodeStatus(f.members[0])); diff != "" {
		t.Error(diff)
	}
}
