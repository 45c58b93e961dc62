package rolloutcmd

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/report"
)

// reportingCluster has one NodeConfig, and a node for each report on it.
type reportingCluster struct {
	client.Client
	config  v1alpha1.NodeConfig
	reports map[string]v1alpha1.NodeRollout // by node
}

func (*reportingCluster) Get(context.Context, client.ObjectKey, client.Object, ...client.GetOption) error {
	return nil
}

func (c *reportingCluster) List(_ context.Context, into client.ObjectList, _ ...client.ListOption) error {
	if configs, ok := into.(*v1alpha1.NodeConfigList); ok {
		configs.Items = []v1alpha1.NodeConfig{c.config}
	}

	for name, rollout := range c.reports {
		object := metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{{}}}

		switch list := into.(type) {
		case *corev1.NodeList:
			list.Items = append(list.Items, corev1.Node{ObjectMeta: object})
		case *v1alpha1.NodeStateList:
			state := v1alpha1.NodeState{ObjectMeta: object}
			state.Status.Rollouts = map[string]v1alpha1.NodeRollout{c.config.Name: rollout}
			list.Items = append(list.Items, state)
		}
	}

	return nil
}

// A Secret was annotated twice, and one agent became unreachable in between.
func TestStatus_reportsAHaltThatNodesRepeatUnderSeveralIDs(t *testing.T) {
	cluster := new(reportingCluster)
	s := &session{Client: cluster, kind: nodeConfigKind(), name: "a", now: time.Now, stderr: io.Discard, warned: map[string]bool{}}

	nc := &cluster.config
	nc.Name = "a"
	nc.Spec.Rollout = &v1alpha1.Rollout{}
	nc.Spec.Secrets = []v1alpha1.DataRef{{Namespace: "ns", Name: "s", As: "s"}}

	latest, err := s.latestRevision(t.Context(), nc)
	if err != nil {
		t.Fatal(err)
	}

	policy := new(v1alpha1.RolloutPolicy)
	policy.Status.Rollouts = []v1alpha1.RolloutProgress{
		{NodeConfig: "a", Revision: "first", RepeatedAs: "second", State: v1alpha1.RolloutHalted},
	}

	// Without a first revision, the latest one is a correction that the controller has yet to see.
	for firstRevision, wantHalt := range map[string]bool{"first": true, "": false} {
		cluster.reports = map[string]v1alpha1.NodeRollout{
			"current":     {Phase: v1alpha1.PhaseWaiting, UpdateRevision: latest, FirstRevision: firstRevision},
			"unreachable": {Phase: v1alpha1.PhaseWaiting, UpdateRevision: "second", FirstRevision: "first"},
		}

		line, done, err := s.outcome(t.Context(), nc, policy)
		exit, ok := errors.AsType[*report.ExitError](err)

		if halted := ok && exit.Code == report.ExitFailed; halted != wantHalt || done {
			t.Errorf("first revision %q: got %q, %t, %v; want a halt: %t", firstRevision, line, done, err, wantHalt)
		}
	}
}
