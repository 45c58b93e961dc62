package rolloutcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
)

// editedCluster records the writes to its NodeConfig. It has no controller.
type editedCluster struct {
	reportingCluster
	writes []string
}

func (c *editedCluster) Get(_ context.Context, _ client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	if nc, ok := into.(*v1alpha1.NodeConfig); ok {
		c.config.DeepCopyInto(nc)
	}

	return nil
}

func (c *editedCluster) Patch(_ context.Context, nc client.Object, _ client.Patch, _ ...client.PatchOption) error {
	c.writes = append(c.writes, fmt.Sprint("prune=", nc.(*v1alpha1.NodeConfig).Spec.Prune))
	return nil
}

func (c *editedCluster) Delete(context.Context, client.Object, ...client.DeleteOption) error {
	c.writes = append(c.writes, "delete")
	return nil
}

func newPruner() (pruner, *editedCluster) {
	cluster := new(editedCluster)
	s := &session{Client: cluster, kind: nodeConfigKind(), name: "a", now: time.Now, stderr: io.Discard, warned: map[string]bool{}}

	p := pruner{s, &pruneSettings{}}
	cluster.config = *p.placeholder()

	return p, cluster
}

func TestPrune_revertsOnlyItsOwnEdit(t *testing.T) {
	for want, edit := range map[string]func(*v1alpha1.NodeConfig){
		"prune=false delete": func(*v1alpha1.NodeConfig) {},
		"prune=false":        func(nc *v1alpha1.NodeConfig) { nc.Spec.Params = nil },
		"":                   func(nc *v1alpha1.NodeConfig) { nc.Annotations = nil },
	} {
		p, cluster := newPruner()
		edit(&cluster.config)

		if err := p.finish(t.Context()); err != nil || strings.Join(cluster.writes, " ") != want {
			t.Errorf("got %v, %v; want %q", cluster.writes, err, want)
		}
	}
}

func TestPrune_dryRunWritesNothing(t *testing.T) {
	p, cluster := newPruner()
	p.flags.DryRun = true
	p.flags.Timeout = time.Millisecond

	if err := p.run(t.Context(), io.Discard); err != nil || cluster.writes != nil {
		t.Errorf("got %v, %v", cluster.writes, err)
	}
}

func TestStatus_saysThatNoControllerRuns(t *testing.T) {
	p, _ := newPruner()

	if err := p.status(t.Context(), io.Discard, &statusSettings{}); !strings.Contains(fmt.Sprint(err), "no controller is running") {
		t.Errorf("got %v", err)
	}
}

func TestStatus_followsThePruning(t *testing.T) {
	p, _ := newPruner()
	deleted := v1alpha1.Prunable{Name: "a", Rollout: &v1alpha1.Rollout{}, DeletionTime: new(metav1.Now())}

	for _, pending := range [][]string{nil, {"node-1"}} {
		line, done, err := p.progressOfPruning(t.Context(), new(v1alpha1.RolloutPolicy), deleted, pending)
		if err != nil || done != (pending == nil) {
			t.Errorf("with %v left: %q, %t, %v", pending, line, done, err)
		}
	}
}

func TestStatus_failsIfOnlyFailedNodesHaveYetToPrune(t *testing.T) {
	p, _ := newPruner()
	deleted := v1alpha1.Prunable{Name: "a", Rollout: &v1alpha1.Rollout{MaxFailed: 1}, DeletionTime: new(metav1.Now())}
	tombstone := v1alpha1.Tombstone(deleted.Name, deleted.UID, deleted.Rollout)

	policy := new(v1alpha1.RolloutPolicy)
	policy.Status.Rollouts = []v1alpha1.RolloutProgress{
		{UID: tombstone.UID, ObservedGeneration: tombstone.Generation, State: v1alpha1.RolloutFinished},
	}

	// No node is pending once the failed node has been deleted.
	for _, pending := range [][]string{{"node-1"}, nil} {
		line, _, err := p.progressOfPruning(t.Context(), policy, deleted, pending)
		if (err != nil) != (pending != nil) {
			t.Errorf("with %v left: %q, %v", pending, line, err)
		}
	}
}

func TestPrune_isEnabledOnlyOnceAndOnlyIfEnforced(t *testing.T) {
	for _, tt := range []struct {
		spec    v1alpha1.NodeConfigSpec
		refused bool
		marked  bool
	}{
		{marked: true},
		{spec: v1alpha1.NodeConfigSpec{Prune: true}},
		{spec: v1alpha1.NodeConfigSpec{Suspend: true}, refused: true},
		{spec: v1alpha1.NodeConfigSpec{Mode: v1alpha1.ModeAudit}, refused: true},
	} {
		p, _ := newPruner()
		nc := &v1alpha1.NodeConfig{Spec: tt.spec}

		err := p.enable(t.Context(), nc)
		if (err != nil) != tt.refused || metav1.HasAnnotation(nc.ObjectMeta, pruneAnnotation) != tt.marked {
			t.Errorf("%+v: got %v, %v", tt.spec, nc.Annotations, err)
		}
	}
}

// keepingCluster has a node on which pruning has kept a file.
type keepingCluster struct {
	client.Client
	err error
}

func (c keepingCluster) List(_ context.Context, into client.ObjectList, _ ...client.ListOption) error {
	switch list := into.(type) {
	case *corev1.NodeList:
		list.Items = []corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "node-1", UID: "1"}}}
	case *v1alpha1.NodeStateList:
		list.Items = []v1alpha1.NodeState{{
			ObjectMeta: metav1.ObjectMeta{Name: "node-1", OwnerReferences: []metav1.OwnerReference{{Kind: "Node", UID: "1"}}},
			Status:     v1alpha1.NodeStateStatus{Orphaned: map[string]v1alpha1.ObjectList{"a": "/etc/motd"}},
		}}
	}

	return c.err
}

func TestStatus_namesWhatPruningHasKept(t *testing.T) {
	p, _ := newPruner()
	deleted := v1alpha1.Prunable{Name: "a", Rollout: &v1alpha1.Rollout{}, DeletionTime: new(metav1.Now())}

	for failure, want := range map[error]string{nil: "node-1: /etc/motd", io.ErrClosedPipe: "closed pipe"} {
		p.Client = keepingCluster{err: failure}

		line, _, err := p.progressOfPruning(t.Context(), new(v1alpha1.RolloutPolicy), deleted, nil)
		if !strings.Contains(fmt.Sprint(line, err), want) {
			t.Errorf("got %q, %v", line, err)
		}
	}
}

func TestPrune_keepNeverTurnsPruningOn(t *testing.T) {
	p, cluster := newPruner()
	p.flags.Keep = true
	cluster.config.Spec.Prune = false

	if err := p.run(t.Context(), io.Discard); err != nil || strings.Join(cluster.writes, " ") != "prune=false prune=false prune=false delete" {
		t.Errorf("got %v, %v", cluster.writes, err)
	}
}
