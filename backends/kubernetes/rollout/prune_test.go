package rollout

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

// leavingCluster has nodes that wait for an update slot to prune nc.
func leavingCluster(nc *v1alpha1.NodeConfig) Cluster {
	c := Cluster{Policy: &v1alpha1.RolloutPolicy{}, Now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}

	for _, name := range []string{"n0", "n1", "n2"} {
		state := &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{Name: name}}
		state.Status.Rollouts = map[string]v1alpha1.NodeRollout{nc.Name: {
			UID:                nc.UID,
			ObservedGeneration: nc.Generation,
			UpdateRevision:     "leaving",
			Phase:              v1alpha1.PhaseWaiting,
			Leaving:            true,
		}}

		c.Nodes = append(c.Nodes, &Node{Name: name, Ready: true, State: state})
	}

	return c
}

func prunable() v1alpha1.NodeConfig {
	return v1alpha1.NodeConfig{
		ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "uid", Generation: 3},
		Spec: v1alpha1.NodeConfigSpec{
			Prune:        true,
			Rollout:      &v1alpha1.Rollout{},
			NodeSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"pool": "mistyped"}},
		},
	}
}

func TestNodesLeaveTheSelectorInWaves(t *testing.T) {
	nc := prunable()
	c := leavingCluster(&nc)
	c.Configs = []v1alpha1.NodeConfig{nc}
	expect(t, len(Decide(c).Slots), "1")

	c.Configs[0].Spec.Prune = false
	expect(t, len(Decide(c).Slots), "0")
}

func TestDeletionPrunesOnlyOnceItIsConfirmed(t *testing.T) {
	for name, tc := range map[string]struct {
		edit      func(*v1alpha1.NodeConfigSpec)
		deletions map[types.UID]bool
		slots     string
		records   string
	}{
		"on purpose":      {deletions: map[types.UID]bool{"uid": true}, slots: "1", records: "1"},
		"with its CRD":    {deletions: map[types.UID]bool{"uid": false}, slots: "0", records: "0"},
		"only in a cache": {slots: "0", records: "1"},
		"while suspended": {
			edit:      func(s *v1alpha1.NodeConfigSpec) { s.Suspend = true },
			deletions: map[types.UID]bool{"uid": true},
			slots:     "0",
			records:   "0",
		},
	} {
		t.Run(name, func(t *testing.T) {
			nc := prunable()
			if tc.edit != nil {
				tc.edit(&nc.Spec)
			}

			c := leavingCluster(v1alpha1.Tombstone(nc.Name, nc.UID, nil))
			c.Configs = []v1alpha1.NodeConfig{nc}
			c.Policy.Status = Decide(c).Status

			c.Configs = nil
			c.Deletions = tc.deletions
			d := Decide(c)

			expect(t, len(d.Slots), tc.slots)
			expect(t, len(d.Status.Prunable), tc.records)
		})
	}
}

func TestVanished_leavesOutWhatExists(t *testing.T) {
	c := Cluster{Policy: &v1alpha1.RolloutPolicy{}, Configs: []v1alpha1.NodeConfig{{ObjectMeta: metav1.ObjectMeta{Name: "kept"}}}}
	c.Policy.Status.Prunable = []v1alpha1.Prunable{{Name: "kept"}, {Name: "gone"}, {Name: "confirmed", DeletionTime: &metav1.Time{}}}

	if got := c.Vanished(); len(got) != 1 || got[0].Name != "gone" {
		t.Errorf("got %v", got)
	}
}

func TestSlowPruning_isRememberedAfterItsEnd(t *testing.T) {
	c := leavingCluster(v1alpha1.Tombstone("a", "uid", nil))
	c.Policy.Status.Prunable = []v1alpha1.Prunable{{Name: "a", UID: "uid", DeletionTime: new(metav1.NewTime(c.Now))}}

	recordsAfter := func(pause time.Duration) int {
		c.Now = c.Now.Add(pause)
		c.Policy.Status = Decide(c).Status

		return len(c.Policy.Status.Prunable)
	}

	expect(t, recordsAfter(time.Hour), "1")
	expect(t, recordsAfter(time.Hour), "1")

	for _, n := range c.Nodes {
		clear(n.State.Status.Rollouts)
	}

	expect(t, recordsAfter(time.Second), "1")
	expect(t, recordsAfter(prunedRetention), "1")
	expect(t, recordsAfter(time.Second), "0")
}

func TestDeletion_reachesTheControlPlaneLast(t *testing.T) {
	c := leavingCluster(v1alpha1.Tombstone("a", "uid", nil))
	c.Policy.Status.Prunable = []v1alpha1.Prunable{{Name: "a", UID: "uid", DeletionTime: new(metav1.NewTime(c.Now))}}
	c.Nodes[0].Labels = map[string]string{controlPlaneLabel: ""}

	// The workers have not noticed the deletion yet, or have nothing to prune.
	for _, worker := range c.Nodes[1:] {
		worker.State.Status.Rollouts = nil
	}

	first := Decide(c)
	expect(t, len(first.Slots), "0")

	c.Policy.Status = first.Status
	c.Now = c.Now.Add(acceptTimeout)
	expect(t, len(Decide(c).Slots), "1")
}

func TestDeselection_reachesTheControlPlaneLast(t *testing.T) {
	for current, wantSlots := range map[string]string{"applied": "0", "": "1"} {
		nc := prunable()
		c := leavingCluster(&nc)
		c.Configs = []v1alpha1.NodeConfig{nc}
		c.Nodes[0].Labels = map[string]string{controlPlaneLabel: ""}

		for _, worker := range c.Nodes[1:] {
			worker.State.Status.Rollouts[nc.Name] = v1alpha1.NodeRollout{UID: nc.UID, CurrentRevision: current}
		}

		expect(t, len(Decide(c).Slots), wantSlots)
	}
}
