package rollout

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestSelectedNodeWithoutASlot_affectsNoOther(t *testing.T) {
	for _, phase := range []v1alpha1.Phase{v1alpha1.PhaseFailed, v1alpha1.PhaseUpdated, v1alpha1.PhaseUpdating} {
		t.Run(string(phase), func(t *testing.T) {
			w := newWorld(5, "100%")
			w.apply("a", "good", v1alpha1.Rollout{OnFailure: v1alpha1.OnFailureRollback})
			w.report(4)
			w.editReport(4, "a", func(r *v1alpha1.NodeRollout) {
				r.Phase = phase
				r.SlotID = 1000
				r.Error = "invented"
			})

			expect(t, w.run(), "1 2 1")
		})
	}
}

func TestEarlierSlotDoesNotVouchForAFailure(t *testing.T) {
	w := newWorld(4, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.run()

	w.apply("a", "good2", v1alpha1.Rollout{})
	w.report(3)
	w.editReport(3, "a", func(r *v1alpha1.NodeRollout) { r.Phase = v1alpha1.PhaseFailed })

	expect(t, w.run(), "1 2")
}

func TestErrorOfAnUpdatedNodeHalts(t *testing.T) {
	w := newWorld(4, "1")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()

	// Its report still counts after a slot for another NodeConfig.
	w.editState(0, func(s *v1alpha1.NodeState) {
		s.Spec = WithSlot(s, v1alpha1.SlotSpec{ID: 2, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "b"}}, Revoked: true})
	})
	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Error = "unit failed" })

	expect(t, w.run(), "")
	expect(t, w.progress("a"), "Halted: n000: after its update: unit failed")
}

func TestPressureOnAnUpdatedNodeHalts(t *testing.T) {
	w := newWorld(4, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	w.editNode(0, func(n *Node) { n.Pressure = corev1.NodeDiskPressure })

	expect(t, w.run(), "")
	expect(t, w.progress("a"), "Halted: n000: the Node has DiskPressure after its update")
}

func TestNodeThatVerifiesNothingDoesNotWidenTheWave(t *testing.T) {
	for name, change := range map[string]func(*world){
		"unhealthy before": func(w *world) { w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Unverified = true }) },
		"without an agent": func(w *world) { w.editNode(0, func(n *Node) { n.AgentDown = true }) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(4, "100%")
			w.apply("a", "good", v1alpha1.Rollout{})
			w.wave()
			change(w)

			expect(t, w.run(), "1 2")
		})
	}
}

func TestFixReachesUnhealthyNodes(t *testing.T) {
	w := newWorld(3, "1")
	w.policy.Spec.MaintenanceWindows = []v1alpha1.MaintenanceWindow{{Start: "01:00", End: "02:00"}}
	w.setReady(0, false)
	w.editNode(1, func(n *Node) { n.Pressure = corev1.NodeDiskPressure })
	w.apply("a", "good", drain)

	expect(t, w.wave(), "0")
	expect(t, w.wave(), "1")
	expect(t, w.wave(), "")
}

// haltedWithNewID returns a rollout that has halted on a node that is now unreachable. Its content then gets a
// new ID, as it does when a Secret is annotated.
func haltedWithNewID(t *testing.T) *world {
	w := newWorld(3, "100%")
	w.apply("a", "bad", v1alpha1.Rollout{})
	expect(t, w.run(), "1")

	w.unreachable = []int{0}
	w.configs[0].Spec.Type = "bad-again"

	for _, i := range []int{1, 2} {
		w.editReport(i, "a", func(r *v1alpha1.NodeRollout) {
			r.UpdateRevision = "bad-again"
			r.FirstRevision = "bad"
		})
	}

	return w
}

func TestSameContentStaysHalted(t *testing.T) {
	w := haltedWithNewID(t)
	w.addNode() // it takes the content for new
	w.step()
	w.now = w.now.Add(2 * reportTimeout)

	expect(t, w.step(), "")

	w.deleteNode(0)
	expect(t, w.step(), "")
}

func TestFixForOnlyTheFailedNodeLiftsTheHalt(t *testing.T) {
	w := haltedWithNewID(t)
	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) {
		r.UpdateRevision = "bad-again"
		r.Phase = v1alpha1.PhaseWaiting
	})

	expect(t, w.step(), "0")
}

func TestUndo(t *testing.T) {
	w := newWorld(4, "1")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	w.wave()
	w.apply("a", "good", v1alpha1.Rollout{Paused: true})

	starting := w.addNode()
	w.editNode(starting, func(n *Node) { n.Starting = true })
	w.step()

	exempt := func() bool { return Exempt(w.policy, w.config("a"), w.cluster().Nodes[starting]) }
	undo := &v1alpha1.Undo{Revision: "earlier"}
	Progress(w.policy, w.config("a")).Undo = undo

	expect(t, w.run(), "1 1")
	expect(t, w.states[0].Spec.Slot.Rollback && w.states[1].Spec.Slot.Rollback, "true")
	expect(t, w.progress("a"), "Halted: revision good is undone; new nodes wait under their startup taint: n004")
	expect(t, exempt(), "false")

	w.editReport(starting, "a", func(r *v1alpha1.NodeRollout) { r.CurrentRevision = undo.Revision })
	expect(t, exempt(), "true")
}
