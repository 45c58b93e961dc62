package rolloutcmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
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
		ID:         1,
		NodeConfig: "other",
		With:       []v1alpha1.SlotRevision{{NodeConfig: nc.Name, Revision: "bad"}},
	}

	if pending, _ := (&undoPlan{revision: "bad"}).progress(nc, nodes); len(pending) == 0 {
		t.Error("the undo counts as complete, although the node may still apply the revision")
	}
}
