package rollout

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// nodeAfter returns a node with a report on the revision r, and an outcome at the given second.
func nodeAfter(name, outcome string, second int64) *Node {
	slot := v1alpha1.SlotSpec{ID: 1, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "c", Revision: "r"}}, Rollback: outcome == "undone"}
	report := v1alpha1.NodeRollout{UpdateRevision: "r", Phase: v1alpha1.PhaseUpdated, Unverified: outcome == "unverified"}

	switch outcome {
	case "failed", "undone":
		report.Phase = v1alpha1.PhaseRolledBack
	case "waiting", "active":
		report.Phase = v1alpha1.PhaseWaiting
	}

	if report.Phase != v1alpha1.PhaseWaiting {
		report.History = []v1alpha1.RevisionRecord{{Revision: "r", Phase: report.Phase, Time: metav1.Unix(second, 0)}}
	}

	state := &v1alpha1.NodeState{}
	state.Status.Rollouts = map[string]v1alpha1.NodeRollout{"c": report}

	if outcome != "matched" && outcome != "waiting" {
		state.Spec.Accepted = map[string]v1alpha1.SlotSpec{"c": slot}
	}

	return &Node{Name: name, State: state}
}

func TestNewTimeline(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }

	tests := []struct {
		name     string
		outcomes []string // of the nodes n1, n2..., in the seconds 1, 2...
		want     []Wave
	}{
		{"nothing to change", []string{"matched", "matched"}, nil},
		{"not begun", []string{"waiting", "waiting", "waiting", "waiting"}, []Wave{
			{Number: 1, Waiting: 1},
			{Number: 2, Waiting: 2},
			{Number: 3, Waiting: 1},
		}},
		{"in the second wave", []string{"updated", "matched", "active", "waiting", "waiting"}, []Wave{
			{Number: 1, End: at(1), Updated: []string{"n1"}},
			{Number: 2, Start: at(1), Active: []string{"n3"}, Waiting: 1},
			{Number: 3, Waiting: 1},
		}},
		{"only a verified node widens the waves", []string{"unverified", "failed", "updated", "updated"}, []Wave{
			{Number: 1, End: at(3), Updated: []string{"n1", "n3"}, Failed: []string{"n2"}},
			{Number: 2, Start: at(3), End: at(4), Updated: []string{"n4"}},
		}},
		{"an undo keeps the waves", []string{"undone", "undone", "failed"}, []Wave{
			{Number: 1, End: at(1), Undone: []string{"n1"}},
			{Number: 2, Start: at(1), End: at(3), Undone: []string{"n2"}, Failed: []string{"n3"}},
		}},
	}

	for _, tt := range tests {
		var policy v1alpha1.RolloutPolicy
		var nodes []*Node

		for i, outcome := range tt.outcomes {
			n := nodeAfter(fmt.Sprint("n", i+1), outcome, int64(i+1))
			nodes = append([]*Node{n}, nodes...) // the order must not matter

			if outcome == "active" {
				policy.Status.Slots = []v1alpha1.Slot{{Node: n.Name, Spec: n.State.AcceptedSlot("c")}}
			}
		}

		got := NewTimeline(&policy, &v1alpha1.NodeConfig{ObjectMeta: metav1.ObjectMeta{Name: "c"}}, nodes)
		if diff := cmp.Diff(tt.want, got.Waves); diff != "" {
			t.Errorf("%s: %s", tt.name, diff)
		}
	}
}
