package rolloutcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/report"
)

func undoFixture(reports ...v1alpha1.NodeRollout) (*v1alpha1.NodeConfig, []*rollout.Node) {
	nc := new(v1alpha1.NodeConfig)
	nc.Name = "a"
	nc.Generation = 2

	var nodes []*rollout.Node

	for i, r := range reports {
		r.ObservedGeneration = nc.Generation
		r.UpdateRevision = "bad"

		state := new(v1alpha1.NodeState)
		state.Status.Rollouts = map[string]v1alpha1.NodeRollout{nc.Name: r}
		state.Spec.Accepted = map[string]v1alpha1.SlotSpec{nc.Name: {ID: r.SlotID}}

		nodes = append(nodes, &rollout.Node{Name: fmt.Sprint("n", i), State: state})
	}

	return nc, nodes
}

func TestPlanUndo_saysWhatItCannotUndo(t *testing.T) {
	nc, nodes := undoFixture(
		v1alpha1.NodeRollout{
			Phase:            v1alpha1.PhaseUpdated,
			CurrentRevision:  "bad",
			PreviousRevision: "good",
			SlotID:           1,
			Irreversible:     "package nginx",
		},
		v1alpha1.NodeRollout{Phase: v1alpha1.PhaseUpdated, CurrentRevision: "bad"},
		v1alpha1.NodeRollout{Phase: v1alpha1.PhaseWaiting, CurrentRevision: "good"},
		v1alpha1.NodeRollout{Phase: v1alpha1.PhaseWaiting},
	)
	nodes[3].Starting = true

	plan, err := planUndo(nc, nodes, false)
	if err != nil {
		t.Fatal(err)
	}

	want := []string{
		"undo revision bad",
		"  n1: cannot be undone: it has no record of a state before this revision",
		"  n3: keeps its startup taint, because it has no record of the last good revision; revert the object, or use --release-new-nodes",
		"  n0: keeps what cannot be undone: package nginx",
		"  n0: returns to revision good",
	}
	if diff := cmp.Diff(want, plan.lines()); diff != "" {
		t.Error(diff)
	}

	if got := fmt.Sprint(plan.progress(nc, nodes)); got != "[n0] [n1 keeps the revision]" {
		t.Errorf("pending nodes and problems: %s", got)
	}
}

func TestPlanUndo_refusesWithoutAnyRecord(t *testing.T) {
	nc, nodes := undoFixture(v1alpha1.NodeRollout{Phase: v1alpha1.PhaseUpdated, CurrentRevision: "bad"})

	if _, err := planUndo(nc, nodes, false); !strings.Contains(fmt.Sprint(err), "nothing to undo") {
		t.Errorf("got %v", err)
	}
}

func TestMarkUndone_usesTheIDOfTheController(t *testing.T) {
	nc, nodes := undoFixture(
		v1alpha1.NodeRollout{Phase: v1alpha1.PhaseUpdated, CurrentRevision: "bad", FirstRevision: "first", SlotID: 1},
	)

	plan, err := planUndo(nc, nodes, false)
	if err != nil {
		t.Fatal(err)
	}

	var status v1alpha1.RolloutPolicyStatus
	for range 2 {
		markUndone(&status, nc, plan, time.Time{})
	}

	if len(status.Rollouts) != 1 || status.Rollouts[0].Revision != "first" || status.Rollouts[0].Undo == nil {
		t.Errorf("got %+v", status.Rollouts)
	}
}

func TestMarkUndone_leavesOtherRolloutsAlone(t *testing.T) {
	nc, _ := undoFixture()
	status := v1alpha1.RolloutPolicyStatus{Rollouts: []v1alpha1.RolloutProgress{
		{Revision: "bad"},
		{Revision: "good"},
		{Revision: "bad", UID: "other"},
	}}

	markUndone(&status, nc, &undoPlan{revision: "bad"}, time.Time{})

	for i, p := range status.Rollouts {
		if (p.Undo != nil) != (i == 0) {
			t.Errorf("got %+v", p)
		}
	}
}

func TestUndo_waitsForANodeThatMayStillAcceptASharedSlot(t *testing.T) {
	nc, nodes := undoFixture(v1alpha1.NodeRollout{Phase: v1alpha1.PhaseWaiting, CurrentRevision: "good"})
	nodes[0].State.Spec.Slot = &v1alpha1.SlotSpec{
		ID:        1,
		Revisions: []v1alpha1.SlotRevision{{NodeConfig: "other"}, {NodeConfig: nc.Name, Revision: "bad"}},
	}

	if pending, _ := (&undoPlan{revision: "bad"}).progress(nc, nodes); len(pending) == 0 {
		t.Error("the undo counts as complete, although the node may still apply the revision")
	}
}

// updatedCluster has nodes that are named after their roles. Each has committed a revision in a slot.
type updatedCluster struct{ editedCluster }

func newUpdatedCluster(nodes ...string) *updatedCluster {
	c := new(updatedCluster)
	c.config.Name = "a"
	c.config.Spec.Rollout = &v1alpha1.Rollout{}
	c.reports = map[string]v1alpha1.NodeRollout{}

	for _, name := range nodes {
		c.reports[name] = v1alpha1.NodeRollout{Phase: v1alpha1.PhaseUpdated, UpdateRevision: "r", CurrentRevision: "r", SlotID: 1}
	}

	return c
}

func (c *updatedCluster) List(ctx context.Context, into client.ObjectList, options ...client.ListOption) error {
	err := c.editedCluster.List(ctx, into, options...)

	switch list := into.(type) {
	case *corev1.NodeList:
		for i, n := range list.Items {
			list.Items[i].Labels = map[string]string{"node-role.kubernetes.io/" + n.Name: ""}
		}
	case *v1alpha1.NodeStateList:
		for i := range list.Items {
			list.Items[i].Spec.Accepted = map[string]v1alpha1.SlotSpec{"a": {ID: 1}}
		}
	}

	return err
}

func TestUndo_ofTheControlPlaneNeedsAFlag(t *testing.T) {
	const goesAhead = "there is no RolloutPolicy" // the first error after the warning

	for name, tt := range map[string]struct {
		nodes []string
		flags undoSettings
		warns bool
		want  string
	}{
		"without the flag": {[]string{"control-plane"}, undoSettings{}, true, "add --allow-control-plane"},
		"with the flag":    {[]string{"control-plane"}, undoSettings{AllowControlPlane: true}, true, goesAhead},
		"a dry run":        {[]string{"control-plane"}, undoSettings{DryRun: true}, true, "<nil>"},
		"all nodes":        {[]string{"control-plane", "worker"}, undoSettings{}, false, goesAhead},
	} {
		var stderr strings.Builder

		p, _ := newPruner()
		p.Client = newUpdatedCluster(tt.nodes...)
		p.stderr = &stderr

		err := p.undo(t.Context(), io.Discard, &tt.flags)
		if !strings.Contains(fmt.Sprint(err), tt.want) || strings.Contains(stderr.String(), v1alpha1.UndoneDir) != tt.warns {
			t.Errorf("%s: got %v after %q", name, err, stderr.String())
		}
	}
}

func TestUndo_stopsWaitingForAnAPIServerThatDoesNotReturn(t *testing.T) {
	now := time.Now()

	p, cluster := newPruner()
	p.Client = keepingCluster{err: &report.ExitError{Code: report.ExitUnreachable, Err: io.ErrClosedPipe}}
	p.now = func() time.Time {
		now = now.Add(maxUndoOutage)
		return now
	}

	err := p.awaitUndo(t.Context(), io.Discard, &cluster.config, &undoPlan{}, 5*time.Second)
	if !strings.Contains(fmt.Sprint(err), "restore its files from") {
		t.Errorf("got %v", err)
	}
}
